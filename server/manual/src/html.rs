//! Renders a page of the manual as HTML. Headings get anchors, links are rewritten to served pages, and raw HTML is
//! dropped.

use std::collections::BTreeMap;

use pulldown_cmark::{CowStr, Event, Options, Parser, Tag, TagEnd, html};

use super::{find, url_path};

const STYLE: &str = include_str!("page.css");

/// Builds a complete HTML page from its navigation and its main content.
pub fn document(title: &str, nav: &str, main: &str) -> String {
    let title = escaped(title);
    format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><meta name=\"viewport\" \
         content=\"width=device-width\"><title>{title}</title><style>{STYLE}</style>\
         <a href=\"#site-contents\" class=\"menu\">Contents</a><nav id=\"site-contents\">{nav}</nav><main>{main}</main></html>\n"
    )
}

/// Renders the Markdown `text` of the page `name`.
pub fn page(name: &str, text: &str) -> String {
    let mut events: Vec<Event<'_>> = Parser::new_ext(text, Options::ENABLE_TABLES).collect();
    add_heading_anchors(&mut events);
    let mut out = String::with_capacity(text.len() * 2);
    let mut is_dead = false;
    html::push_html(
        &mut out,
        events.into_iter().filter_map(|event| rewrite_event(name, event, &mut is_dead)),
    );
    out
}

/// Escapes text for an element or a quoted attribute.
pub fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Gives each heading the anchor that Markdown links use for it.
fn add_heading_anchors(events: &mut [Event<'_>]) {
    let mut seen = BTreeMap::new();
    for at in 0..events.len() {
        if !matches!(events[at], Event::Start(Tag::Heading { .. })) {
            continue;
        }

        let end = |event: &&Event<'_>| !matches!(event, Event::End(TagEnd::Heading(_)));
        let words = events[at..].iter().take_while(end).filter_map(|event| match event {
            Event::Text(text) | Event::Code(text) => Some(&**text),
            _ => None,
        });
        let name = anchor(&words.collect::<String>());

        let count = seen.entry(name.clone()).or_insert(0);
        let name = if *count == 0 { name } else { format!("{name}-{count}") };
        *count += 1;
        if let Event::Start(Tag::Heading { id, .. }) = &mut events[at] {
            *id = Some(CowStr::from(name));
        }
    }
}

/// Derives an anchor from a heading: `If-Held: guarded writes` becomes `if-held-guarded-writes`.
pub fn anchor(heading: &str) -> String {
    let kept = heading.to_lowercase();
    let kept = kept.trim().chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

/// Rewrites one Markdown event. Links to files that are not served, such as source files, become plain text.
fn rewrite_event<'a>(page: &str, event: Event<'a>, is_dead: &mut bool) -> Option<Event<'a>> {
    match event {
        // Raw HTML in the pages holds notes for their authors. Images are not served, so their alternative text remains.
        Event::Html(_)
        | Event::InlineHtml(_)
        | Event::Start(Tag::Image { .. })
        | Event::End(TagEnd::Image) => None,
        Event::Start(Tag::Link { link_type, dest_url, title, id }) => {
            let Some(to) = resolve_link(page, &dest_url) else {
                *is_dead = true;
                return None;
            };
            Some(Event::Start(Tag::Link { link_type, dest_url: to.into(), title, id }))
        }
        Event::End(TagEnd::Link) if std::mem::take(is_dead) => None,
        event => Some(event),
    }
}

/// Resolves a link on `page` to a URL, or returns `None` if its target is not served.
pub fn resolve_link(page: &str, link: &str) -> Option<String> {
    if link.starts_with('#') || is_external(link) {
        return Some(link.to_owned());
    }
    let (name, _) = find(&linked_page(page, link)?)?;
    Some(url_path(name) + link.find('#').map_or("", |at| &link[at..]))
}

fn is_external(link: &str) -> bool {
    link.starts_with("http://") || link.starts_with("https://")
}

/// Returns the name that a relative link on `page` refers to, or `None` if it is not a Markdown file within the manual.
fn linked_page(page: &str, link: &str) -> Option<String> {
    let file = link.split_once('#').map_or(link, |(file, _)| file);
    // The client guides are beside `docs`, not inside it.
    let root = (!page.starts_with("clients/")).then_some("docs");
    let mut path: Vec<&str> = root.into_iter().chain(page.split('/')).collect();
    path.pop();
    for part in file.strip_suffix(".md")?.split('/') {
        match part {
            "." => {}
            ".." => drop(path.pop()?),
            part => path.push(part),
        }
    }
    match path[..] {
        ["docs", ..] => Some(path[1..].join("/")),
        ["clients", ..] => Some(find(&path.join("/"))?.0.to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;
    use crate::PAGES;

    /// Checks the Markdown, because rendering turns a link to a missing page into plain text.
    #[test]
    fn all_links_resolve() {
        let rendered: HashMap<_, _> = PAGES.iter().map(|(name, text)| (*name, page(name, text))).collect();
        let mut broken = Vec::new();
        for (name, text) in PAGES {
            for event in Parser::new_ext(text, Options::ENABLE_TABLES) {
                let Event::Start(Tag::Link { dest_url: link, .. }) = event else { continue };
                let target =
                    if link.starts_with('#') { Some((*name).to_owned()) } else { linked_page(name, &link) };
                let Some(target) = target.filter(|_| !is_external(&link)) else { continue };
                let id = link.split_once('#').map_or_default(|(_, anchor)| format!("id=\"{anchor}\""));
                if !rendered.get(&*target).is_some_and(|html| html.contains(&id)) {
                    broken.push(format!("{name}: {link}"));
                }
            }
        }
        assert!(broken.is_empty(), "{broken:#?}");
    }

    #[test]
    fn links_become_served_urls() {
        for (link, url) in [
            ("keys.md#a", Some("/docs/recipes/keys#a")),
            ("README.md", Some("/docs/recipes")),
            ("../reference/errors/lock_held.md", Some("/problems/lock_held")),
            ("../../README.md", None),
        ] {
            assert_eq!(resolve_link("recipes/locks", link).as_deref(), url, "{link}");
        }
    }
}
