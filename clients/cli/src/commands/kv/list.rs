//! The `kv ls` and `kv tree` commands, and `kv history` for a key without versions.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;

use coracle_client::api::{ListedEntry, Prefix};

use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::list_args::print_count;
use crate::support::name_args::PrefixArg;
use crate::support::output::OutputFormat;

#[derive(Debug, clap::Args)]
#[allow(clippy::struct_excessive_bools, reason = "these are flags")]
pub struct KvLsArgs {
    #[command(flatten)]
    prefix: PrefixArg,
    /// Text that the key must contain, ignoring case
    #[arg(long, value_name = "TEXT")]
    contains: Option<String>,
    /// Group keys by the next `/` after the prefix, like a directory listing
    #[arg(long)]
    folder: bool,
    /// Include the values
    #[arg(long)]
    values: bool,
    /// Print only the number of keys
    #[arg(long, conflicts_with_all = ["folder", "values", "limit", "desc"])]
    count: bool,
    /// Maximum number of entries to list
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// List keys in descending order
    #[arg(long)]
    desc: bool,
    /// Revision at which to list the keys [default: the latest]
    #[arg(long, value_name = "REVISION")]
    revision: Option<u64>,
}

#[derive(Debug, clap::Args)]
pub struct KvTreeArgs {
    #[command(flatten)]
    prefix: PrefixArg,
}

pub async fn ls(connection: &Connection, args: KvLsArgs) -> Result<(), Failure> {
    let mut list = connection.client()?.kv().list(args.prefix.bytes()?);
    if let Some(revision) = args.revision {
        list = list.revision(revision);
    }
    if let Some(text) = &args.contains {
        list = list.contains(text);
    }
    if args.count {
        return print_count(connection, list.count().await?);
    }

    if !args.values {
        list = list.keys_only();
    }
    if args.folder {
        list = list.folder();
    }
    if args.desc {
        list = list.descending();
    }

    let mut entries = Vec::new();
    let mut prefixes = Vec::new();
    let mut cursor = None;
    let mut left = args.limit.unwrap_or(u64::MAX);
    loop {
        let page = list.clone().limit(left.min(1000)).read_page(cursor.as_deref()).await?;
        left = left.saturating_sub((page.items.len() + page.prefixes.len()) as u64);
        entries.extend(page.items);
        prefixes.extend(page.prefixes);
        cursor = page.next_cursor;
        if left == 0 || cursor.is_none() {
            break;
        }
    }

    print_listing(connection, entries, prefixes, args.values, args.desc)
}

fn print_listing(
    connection: &Connection,
    entries: Vec<ListedEntry>,
    prefixes: Vec<Prefix>,
    values: bool,
    desc: bool,
) -> Result<(), Failure> {
    let mut lines: Vec<ListingRow> = entries.into_iter().map(ListingRow::Entry).collect();
    if !prefixes.is_empty() {
        lines.extend(prefixes.into_iter().map(ListingRow::Folder));
        lines.sort_by(|a, b| a.key().cmp(b.key()));
        if desc {
            lines.reverse();
        }
    }

    let header = ["KEY", "REVISION", "VERSION", "SESSION", if values { "VALUE" } else { "SIZE" }];
    let is_raw = connection.output().format() == OutputFormat::Raw;
    connection.output().list(&lines, &header, |line| match line {
        ListingRow::Folder(folder) => vec![readable(folder.prefix.as_bytes())],
        ListingRow::Entry(ListedEntry { key, value: Some(value), .. }) if is_raw && values => {
            vec![format!("{}\t{}", readable(key.as_bytes()), readable(&value.bytes))]
        }
        ListingRow::Entry(entry) => row(entry, values),
    })
}

#[derive(serde::Serialize)]
#[serde(untagged)]
enum ListingRow {
    Entry(ListedEntry),
    Folder(Prefix),
}

impl ListingRow {
    fn key(&self) -> &[u8] {
        match self {
            ListingRow::Entry(entry) => entry.key.as_bytes(),
            ListingRow::Folder(folder) => folder.prefix.as_bytes(),
        }
    }
}

fn row(entry: &ListedEntry, values: bool) -> Vec<String> {
    let mut row = vec![
        readable(entry.key.as_bytes()),
        entry.mod_revision.to_string(),
        entry.version.to_string(),
        entry.session.map_or_default(|session| session.to_string()),
    ];
    if values {
        row.push(entry.value.as_ref().map_or_default(|value| truncate_value(&value.bytes)));
    } else {
        row.extend(entry.size.map(|size| size.to_string()));
    }
    row
}

/// Escapes a value and truncates it to 60 characters, for a table cell.
pub fn truncate_value(value: &[u8]) -> String {
    let text = readable(&value[..value.len().min(240)]);
    match text.char_indices().nth(60) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Prints a key's newest changes that are still in the cluster's history.
pub async fn history(connection: &Connection, key: &[u8], limit: u64) -> Result<(), Failure> {
    let versions = connection.client()?.kv().history(key).limit(limit).await?.items;
    connection.output().list(&versions, &["REVISION", "TIME", "VERSION", "VALUE"], |version| {
        let value = version.entry.as_ref().and_then(|entry| entry.value.as_ref());
        vec![
            version.revision.to_string(),
            version.time.to_string(),
            version.entry.as_ref().map_or_else(|| "deleted".to_owned(), |entry| entry.version.to_string()),
            value.map_or_default(|value| truncate_value(&value.bytes)),
        ]
    })
}

pub async fn tree(connection: &Connection, args: KvTreeArgs) -> Result<(), Failure> {
    let (entries, _) =
        connection.client()?.kv().list(args.prefix.bytes()?).keys_only().limit(1000).entries().await?;
    let output = connection.output();
    if matches!(output.format_or(OutputFormat::Table), OutputFormat::Json | OutputFormat::Ndjson) {
        return output.list(&entries, &[], |_| Vec::new());
    }
    let mut root = KeyTreeNode::default();
    for entry in &entries {
        let rest = &entry.key.as_bytes()[args.prefix.bytes()?.len()..];
        root.add(rest);
    }
    let mut text = String::new();
    root.render("", &mut text);
    let mut out = std::io::stdout().lock();
    writeln!(out, "{}\n{text}\n{} keys", readable(args.prefix.bytes()?), entries.len())?;
    Ok(())
}

/// A node of the tree that `kv tree` prints. Its children are indexed by path segment.
#[derive(Debug, Default)]
struct KeyTreeNode {
    children: BTreeMap<Vec<u8>, KeyTreeNode>,
}

impl KeyTreeNode {
    fn add(&mut self, key: &[u8]) {
        let mut node = self;
        for part in key.split_inclusive(|byte| *byte == b'/') {
            node = node.children.entry(part.to_vec()).or_default();
        }
    }

    fn render(&self, indent: &str, text: &mut String) {
        let last = self.children.len().saturating_sub(1);
        for (index, (name, child)) in self.children.iter().enumerate() {
            let (branch, below) =
                if index == last { ("└── ", "    ") } else { ("├── ", "│   ") };
            let _ = writeln!(text, "{indent}{branch}{}", readable(name));
            child.render(&format!("{indent}{below}"), text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trees_are_drawn() {
        let mut root = KeyTreeNode::default();
        for key in ["a/b/c", "a/d", "a", "e//f"] {
            root.add(key.as_bytes());
        }
        let mut text = String::new();
        root.render("", &mut text);
        let expect =
            "├── a\n├── a/\n│   ├── b/\n│   │   └── c\n│   └── d\n└── e/\n    └── /\n        └── f\n";
        assert_eq!(text, expect);
    }

    #[test]
    fn long_values_are_cut() {
        assert_eq!(truncate_value(b"blue"), "blue");
        assert_eq!(truncate_value(&[b'x'; 100]).chars().count(), 61);
        assert_eq!(truncate_value("\u{e4}".repeat(200).as_bytes()).chars().count(), 61);
    }
}
