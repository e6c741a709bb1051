//! Serves the manual in `docs/` from every node, with a search, so that it is available without internet access.

pub mod home;
pub mod html;
pub mod search;

use std::fmt::Write as _;

use coracle_api::{Code, Problem};
use http::{StatusCode, header};

use crate::message::Response;
use crate::request::call::HttpCall;
use crate::response::problem::{HandlerResult, HttpError};
use crate::response::respond;

/// Every page by its name, such as `recipes/locks`.
const PAGES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/pages.rs"));

/// The navigation sidebar, in display order. All other pages are reachable by links from these.
const CONTENTS: &[(&str, &[&str])] = &[
    (
        "Guide",
        &[
            "quickstart",
            "migration/from-zookeeper-consul-redis",
            "migration/etcd-compatibility",
            "migration/etcd-v2",
            "operations/install",
            "operations/clustering",
            "operations/authentication",
            "operations/access-tokens",
            "operations/tls",
            "operations/peer-authentication",
            "operations/sizing",
            "operations/upgrade",
            "operations/backup-restore",
            "migration/import-from-etcd",
            "operations/monitoring",
            "operations/tracing",
        ],
    ),
    (
        "Recipes",
        &[
            "recipes/keys",
            "recipes/services",
            "recipes/locks",
            "recipes/semaphores",
            "recipes/elections",
            "recipes/queues",
            "recipes/barrier-queues",
            "recipes/topics",
            "recipes/barriers",
            "recipes/groups",
            "recipes/counters",
            "recipes/transactions",
        ],
    ),
    (
        "Reference",
        &[
            "reference/http-api",
            "reference/errors/README",
            "concepts/consistency-and-guarantees",
            "concepts/limitations",
            "reference/performance",
            "reference/glossary",
        ],
    ),
];

/// `GET /docs/{page}`
pub async fn page(call: HttpCall) -> HandlerResult {
    let name = call.uri.path().strip_prefix("/docs/").unwrap_or_default().trim_end_matches(".md").to_owned();
    call.query.finish()?;
    let Some((name, text)) = find(&name) else {
        return Err(Problem::new(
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
        return Err(HttpError::from(Problem::new(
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
    let said = [format!("`{code}`"), "- retry:".to_owned(), "- effect:".to_owned(), "```".to_owned()];
    let body = page.lines().skip(1).filter(|line| !said.iter().any(|said| line.starts_with(said)));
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

/// Renders the sidebar: a search form and the table of contents.
pub fn contents() -> String {
    let mut nav = String::from(
        "<form action=\"/docs\"><input type=\"search\" name=\"q\" placeholder=\"Search\" aria-label=\"Search\"></form>",
    );
    for (heading, pages) in CONTENTS {
        let _ = write!(nav, "<b>{heading}</b>");
        for (name, text) in pages.iter().filter_map(|name| find(name)) {
            let _ = write!(nav, "<a href=\"{}\">{}</a>", url_path(name), html::escaped(title(text)));
        }
    }
    nav.push_str("<a href=\"/docs\">API reference</a>");
    nav
}

/// Wraps `main` in a complete HTML page with the sidebar.
fn with_sidebar(title: &str, main: &str) -> String {
    html::document(title, &contents(), main)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_links_resolve() {
        for (name, text) in PAGES {
            let page = with_sidebar(title(text), &html::page(name, text));
            for link in page.split("href=\"/").skip(1).filter_map(|rest| rest.split('"').next()) {
                let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
                let path = path.replace("problems/", "docs/reference/errors/");
                let Some(target) = path.strip_prefix("docs/") else {
                    assert!(["docs", "openapi.json"].contains(&&*path), "{name}: /{link}");
                    continue;
                };
                let (to, text) = find(target).unwrap_or_else(|| panic!("{name}: /{link}"));
                let has_it = anchor.is_empty() || html::page(to, text).contains(&format!("id=\"{anchor}\""));
                assert!(has_it, "{name}: /{link}");
            }
        }
    }

    #[test]
    fn every_problem_says_what_to_do() {
        for code in Code::ALL {
            let (_, text) =
                find(&format!("reference/errors/{code}")).unwrap_or_else(|| panic!("{code} has no page"));
            assert!(problem_text(*code, text).contains("What to do. "), "{code}");
        }
    }

    #[test]
    fn all_sidebar_pages_exist() {
        for name in CONTENTS.iter().flat_map(|(_, pages)| *pages) {
            assert!(find(name).is_some(), "{name}");
        }
    }
}
