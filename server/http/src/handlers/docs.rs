//! Handlers for the home page, the web console, the manual and the OpenAPI document.

pub mod console;
pub mod home;

use axum::response::IntoResponse;
use coracle_app::request::objects;
use http::HeaderMap;

use crate::handlers::prelude::*;

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/problems/{code}", problem, Public)
            .summary("Explain an error code and what to do about it.")
            .path_param(&CODE)
            .responds(200, Content::Text(api::TEXT))
            .responds(200, Content::Text(respond::HTML))
            .problems(&[ErrorCode::RouteNotFound]),
        Endpoint::get("/docs", front_page, Public)
            .summary("Show the API reference as HTML, or search the manual.")
            .responds(200, Content::Text(respond::HTML)),
        Endpoint::get("/docs/{*page}", page, Public)
            .summary("Show a page of the manual.")
            .responds(200, Content::Text(respond::HTML))
            .problems(&[ErrorCode::RouteNotFound]),
        Endpoint::get("/openapi.json", openapi, Public)
            .summary("Get the OpenAPI document.")
            .responds(200, Content::Text("application/json")),
    ]
}

params! { struct SearchParams {
    /// Search the manual for sections that contain all of these words.
    q: Option<String> = param().example("fencing token"),
}}

async fn front_page(QueryParams(params): QueryParams<SearchParams>, call: Call) -> HandlerResult {
    let render = call.state.assets.front_page;
    let page = match params.q {
        Some(words) => objects::aside(move || render(Some(&words))).await,
        None => render(None),
    };
    Ok(html_response(&call, &page))
}

pub struct PageName(String);

impl FromPath for PageName {
    const PARAMS: &[Param] = &[pattern("^[A-Za-z0-9_/-]+$")
        .named("page")
        .description("The page's path in the manual.")
        .example("recipes/locks")];

    fn from_path(call: &Context) -> HandlerResult<Self> {
        Ok(Self(call.path_param(0).trim_end_matches(".md").to_owned()))
    }
}

async fn page(PathParams(PageName(name)): PathParams<PageName>, call: Call) -> HandlerResult {
    let detail = format!("documentation page not found; see /docs for the contents page={name:?}");
    let page = (call.state.assets.page)(&name);
    Ok(html_response(&call, &page.ok_or_else(|| Problem::from_code(ErrorCode::RouteNotFound, detail))?))
}

const CODE: Param = pattern("^[a-z_]+$").named("code").description("An error code.").example("lock_held");

/// Shows the page that a problem's `type` links to, as HTML to browsers and as text to other clients.
async fn problem(PathParams(name): PathParams<String>, headers: HeaderMap, call: Call) -> HandlerResult {
    let assets = &call.state.assets;
    let response = name.parse::<ErrorCode>().ok().and_then(|code| {
        if is_browser(&headers) {
            (assets.page)(&format!("reference/errors/{code}")).map(|page| html_response(&call, &page))
        } else {
            (assets.problem_text)(code).map(respond::plain)
        }
    });
    Ok(response.ok_or_else(|| {
        Problem::from_code(ErrorCode::RouteNotFound, format!("unknown error code code={name}"))
    })?)
}

async fn openapi(call: Call) -> HandlerResult {
    Ok(([(header::CONTENT_TYPE, "application/json")], call.state.assets.openapi).into_response())
}

fn is_browser(headers: &HeaderMap) -> bool {
    let accepted = headers.get(header::ACCEPT).and_then(|accepted| accepted.to_str().ok());
    accepted.is_some_and(|accepted| accepted.contains("text/html"))
}

/// Builds an HTML response with relative links, because a proxy may serve the node under a path prefix.
fn html_response(call: &Context, page: &str) -> Response {
    let up = "../".repeat(call.uri.path().matches('/').count().saturating_sub(1));
    let page = page.replace("<a href=\"/", &format!("<a href=\"./{up}"));
    respond::page(StatusCode::OK, page.replacen("<form action=\"/", &format!("<form action=\"./{up}"), 1))
}
