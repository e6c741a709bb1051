//! The files that every node serves: the manual in `docs/` with the client guides and a search, the OpenAPI document
//! with its reference page, and the web console. They are embedded, so they are available without internet access.

mod html;
mod reference;
mod search;

use std::fmt::Write as _;
use std::sync::OnceLock;

use coracle_api::ErrorCode;
use pulldown_cmark::{Event, HeadingLevel, Parser, Tag, TagEnd};

/// Every page by its name, such as `recipes/locks`.
const PAGES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/pages.rs"));

/// The page whose sections and links are the table of contents.
const INDEX: &str = "README";

/// Every file of the console by its path, such as `screens/locks.js`.
pub const CONSOLE: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/console.rs"));

/// The committed OpenAPI document. A test keeps it equal to the one that the endpoints generate.
pub const OPENAPI: &str = include_str!("../../../api/openapi.json");

#[must_use]
pub fn console_file(path: &str) -> Option<&'static [u8]> {
    CONSOLE.iter().find(|file| file.0 == path).map(|file| file.1)
}

/// Renders the results of a search, or else the table of contents and a list of the API's operations.
#[must_use]
pub fn front_page(search: Option<&str>) -> String {
    let index = find(INDEX).unwrap_or_default().1;
    search.map_or_else(
        || with_sidebar(title(index), &(html::page(INDEX, index) + &reference::rendered().index)),
        search::page,
    )
}

/// Renders the page with the given name, such as `recipes/locks`.
#[must_use]
pub fn page(name: &str) -> Option<String> {
    if name == "reference/openapi" {
        return Some(reference::rendered().page.clone());
    }
    let (name, text) = find(name)?;
    Some(with_sidebar(title(text), &html::page(name, text)))
}

/// Renders an error code's page for a terminal: code, title, status, `retry` and `effect`, then the explanation.
#[must_use]
pub fn problem_text(code: ErrorCode) -> Option<String> {
    let (_, page) = find(&format!("reference/errors/{code}"))?;
    let word = |word: serde_json::Result<String>| word.unwrap_or_default().replace('"', "");
    let retry = word(serde_json::to_string(&code.retry()));
    let effect = word(serde_json::to_string(&code.effect()));
    let head =
        format!("{code}\n\n{}.\n\nstatus: {}\nretry: {retry}\neffect: {effect}", code.title(), code.status());
    // Skip the lines that repeat the header above, and code fences.
    let repeated = [format!("`{code}`"), "- retry:".to_owned(), "- effect:".to_owned(), "```".to_owned()];
    let body = page.lines().skip(1).filter(|line| !repeated.iter().any(|start| line.starts_with(start)));
    let prose = body.collect::<Vec<_>>().join("\n").replace("**", "").replace('`', "");
    Some(format!("{head}\n\n{}\n", prose.trim()))
}

/// Finds a page by its URL name. A folder resolves to its `README`.
fn find(name: &str) -> Option<(&'static str, &'static str)> {
    let of_folder = format!("{}/README", name.strip_suffix('/').unwrap_or(name));
    PAGES.iter().find(|(page, _)| *page == name || *page == of_folder).copied()
}

/// Returns the URL path at which a page is served.
fn url_path(name: &str) -> String {
    match name.strip_prefix("reference/errors/").filter(|code| *code != "README") {
        Some(code) => format!("/problems/{code}"),
        None => format!("/docs/{}", name.trim_end_matches("/README")),
    }
}

fn title(text: &str) -> &str {
    text.lines().next().unwrap_or_default().trim_start_matches('#').trim()
}

/// Returns the sidebar: a search form and the table of contents.
fn contents() -> &'static str {
    static HTML: OnceLock<String> = OnceLock::new();
    HTML.get_or_init(|| {
        format!(
            "<form action=\"/docs\"><input type=\"search\" name=\"q\" placeholder=\"Search\" aria-label=\"Search\">\
             </form><a href=\"/\">Console</a>{}<b>API</b><a href=\"/docs/reference/openapi\">API reference</a>",
            navigation(find(INDEX).unwrap_or_default().1)
        )
    })
}

/// Renders the `##` headings of the manual's index, each followed by the links of its section.
fn navigation(index: &str) -> String {
    let mut nav = String::new();
    let mut label = String::new();
    let mut target = None;

    for event in Parser::new(index) {
        match event {
            Event::Start(Tag::Heading { .. }) => label.clear(),
            Event::Start(Tag::Link { dest_url, .. }) => {
                label.clear();
                // Links before the first section belong to the introduction.
                target = html::resolve_link(INDEX, &dest_url).filter(|_| !nav.is_empty());
            }
            Event::Text(text) | Event::Code(text) => label.push_str(&html::escaped(&text)),
            Event::End(TagEnd::Heading(HeadingLevel::H2)) => {
                let _ = write!(nav, "<b>{label}</b>");
            }
            Event::End(TagEnd::Link) => {
                if let Some(url) = target.take() {
                    let _ = write!(nav, "<a href=\"{}\">{label}</a>", html::escaped(&url));
                }
            }
            _ => {}
        }
    }
    nav
}

/// Wraps `main` in a complete HTML page with the sidebar.
fn with_sidebar(title: &str, main: &str) -> String {
    html::document(title, contents(), main)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_page_has_advice() {
        for code in ErrorCode::ALL {
            assert!(problem_text(*code).unwrap_or_default().contains("What to do. "), "{code}");
        }
    }

    #[test]
    fn navigation_has_the_sections_and_links_of_the_index() {
        let index = "# Manual\n\nSee [this](quickstart.md).\n\n## A & B\n\n- [`Locks`](recipes/locks.md): text\n\
            - [Source](../README.md)\n\n## C\n\n- [Recipes](recipes/README.md)\n";
        assert_eq!(
            navigation(index),
            "<b>A &amp; B</b><a href=\"/docs/recipes/locks\">Locks</a><b>C</b><a href=\"/docs/recipes\">Recipes</a>"
        );
        assert!(contents().contains("<a href=\"/docs/quickstart\">"));
    }

    #[test]
    fn the_front_page_links_to_the_client_guides_and_the_operations() {
        let front = front_page(None);
        for language in ["python", "typescript", "go", "java", "rust"] {
            assert!(front.contains(&format!("<li><a href=\"/docs/clients/{language}\">")), "{language}");
            assert!(page(&format!("clients/{language}")).is_some(), "{language}");
        }
        assert!(
            front.contains("<li id=\"locks.acquire\"><a href=\"/docs/reference/openapi#locks.acquire\">")
        );
        assert!(page("reference/openapi").unwrap().contains("<h3 id=\"locks.acquire\">"));
        assert!(front.len() < 100_000, "{}", front.len());
    }
}
