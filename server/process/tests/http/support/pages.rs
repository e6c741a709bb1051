//! Follows the cursors of a filtered list or a count.

use serde_json::Value;

use crate::support::client::Client;
use crate::support::server::TestServer;

/// Reads all pages of `path`, which must have a query, starting at `cursor`.
pub async fn pages_from(server: &TestServer, path: &str, cursor: Option<&str>) -> Vec<Value> {
    let mut client = Client::connect(server.address).await;
    let mut cursor = cursor.map(str::to_owned);
    let mut pages = Vec::<Value>::new();
    loop {
        let url = cursor.map_or_else(|| path.to_owned(), |cursor| format!("{path}&cursor={cursor}"));
        let response = client.get(&url).await;
        assert_eq!(response.status, 200, "{url}: {}", response.text());
        let page = response.json();
        assert!(pages.first().is_none_or(|first| first["revision"] == page["revision"]), "{url}");
        cursor = page["next_cursor"].as_str().map(str::to_owned);
        pages.push(page);
        if cursor.is_none() {
            return pages;
        }
    }
}

pub async fn pages(server: &TestServer, path: &str) -> Vec<Value> {
    pages_from(server, path, None).await
}

/// Returns a text field of all elements of an array, such as the `name` of all `items`.
pub fn texts(pages: &[Value], array: &str, field: &str) -> Vec<String> {
    let elements = pages.iter().flat_map(|page| page[array].as_array().into_iter().flatten());
    elements.map(|element| element[field].as_str().unwrap().to_owned()).collect()
}

/// Adds up a number that every page must have.
pub fn sum(pages: &[Value], field: &str) -> usize {
    pages.iter().map(|page| usize::try_from(page[field].as_u64().unwrap()).unwrap()).sum()
}
