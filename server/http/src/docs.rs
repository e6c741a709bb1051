//! Serves the manual in `docs/` from every node, with a search, so that it is available without internet access.
//! `console` serves the web console.

pub mod console;
pub mod home;
pub mod html;
mod moved;
pub mod search;

use std::fmt::Write as _;
use std::sync::OnceLock;

use coracle_api::{CodeV2 as Code, Problem};
use http::{StatusCode, header};
use pulldown_cmark::{Event, HeadingLevel, Parser, Tag, TagEnd};

use crate::message::Response;
use crate::request::call::HttpCall;
use crate::response::problem::{HandlerResult, HttpError};
use crate::response::respond;

/// Every page by its name, such as `recipes/locks`.
const PAGES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/pages.rs"));

/// The page whose sections and links are the table of contents.
const INDEX: &str = "README";

/// `GET /docs/{page}`. A page that has moved is also served at its old URL.
pub async fn page(call: HttpCall) -> HandlerResult {
    let name = call.uri.path().strip_prefix("/docs/").unwrap_or_default().trim_end_matches(".md").to_owned();
    call.query.finish()?;
    let Some((name, text)) = find(&name).or_else(|| moved::find(&name)) else {
        return Err(Problem::new_v2(
            Code::RouteNotFound,
            format!("documentation page not found; see /docs for the contents page={name:?}"),
        )
        .into());
    };
    Ok(html_response(&call, &with_sidebar(title(text), &html::page(name, text))))
}

/// `GET /problems/{code}`: the page that a problem's `type` links to, as HTML for browsers and as text for other
/// clients.
pub async fn problem(call: HttpCall) -> HandlerResult {
    let name = call.name(1)?;
    call.query.finish()?;
    let known =
        name.parse::<Code>().ok().and_then(|code| Some((code, find(&format!("reference/errors/{code}"))?)));
    let Some((code, (page, text))) = known else {
        return Err(HttpError::from(Problem::new_v2(
            Code::RouteNotFound,
            format!("unknown error code code={name}"),
        )));
    };
    if is_browser(&call) {
        return Ok(html_response(&call, &with_sidebar(title(text), &html::page(page, text))));
    }
    Ok(respond::plain(problem_text(code, text)))
}

fn is_browser(call: &HttpCall) -> bool {
    let accepted = call.headers.get(header::ACCEPT).and_then(|accepted| accepted.to_str().ok());
    accepted.is_some_and(|accepted| accepted.contains("text/html"))
}

/// Builds an HTML response with relative links, because a proxy may serve the node under a path prefix.
pub fn html_response(call: &HttpCall, page: &str) -> Response {
    let up = "../".repeat(call.uri.path().matches('/').count().saturating_sub(1));
    let page = page.replace("<a href=\"/", &format!("<a href=\"./{up}"));
    respond::page(StatusCode::OK, page.replacen("<form action=\"/", &format!("<form action=\"./{up}"), 1))
}

/// Renders an error code's page for a terminal: code, title, status, `retry` and `effect`, then the explanation.
fn problem_text(code: Code, page: &str) -> String {
    let word = |word: serde_json::Result<String>| word.unwrap_or_default().replace('"', "");
    let (retry, effect) =
        (word(serde_json::to_string(&code.retry())), word(serde_json::to_string(&code.effect())));
    let head =
        format!("{code}\n\n{}.\n\nstatus: {}\nretry: {retry}\neffect: {effect}", code.title(), code.status());
    // Skip the lines that repeat the header above, and code fences.
    let repeated = [format!("`{code}`"), "- retry:".to_owned(), "- effect:".to_owned(), "```".to_owned()];
    let body = page.lines().skip(1).filter(|line| !repeated.iter().any(|start| line.starts_with(start)));
    let prose = body.collect::<Vec<_>>().join("\n").replace("**", "").replace('`', "");
    format!("{head}\n\n{}\n", prose.trim())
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
pub fn contents() -> &'static str {
    static HTML: OnceLock<String> = OnceLock::new();
    HTML.get_or_init(|| {
        format!(
            "<form action=\"/docs\"><input type=\"search\" name=\"q\" placeholder=\"Search\" aria-label=\"Search\">\
             </form><a href=\"/\">Console</a>{}<b>API</b><a href=\"/docs\">API reference</a>",
            navigation(find(INDEX).unwrap_or_default().1)
        )
    })
}

/// Renders the `##` headings of the manual's index, each followed by the links of its section.
fn navigation(index: &str) -> String {
    let (mut nav, mut label, mut target) = (String::new(), String::new(), None);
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
        for code in Code::ALL {
            let (_, text) =
                find(&format!("reference/errors/{code}")).unwrap_or_else(|| panic!("{code} has no page"));
            assert!(problem_text(*code, text).contains("What to do. "), "{code}");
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
}
