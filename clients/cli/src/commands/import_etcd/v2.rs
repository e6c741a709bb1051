//! Imports the keys and directories of etcd's v2 API, with their remaining TTLs.

use std::collections::BTreeMap;

use futures::{StreamExt, stream};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use super::gateway::GatewayClient;
use super::left_behind::LeftBehind;
use super::source::ImportSource;
use crate::support::exit::Failure;

/// The number of concurrent writes of values.
const CONCURRENCY: usize = 16;

/// Keys and directories by path. A directory sorts before its contents.
type Tree = BTreeMap<String, V2Entry>;

pub struct V2Entry {
    /// `None` for a directory.
    value: Option<String>,
    ttl: Option<i64>,
}

#[derive(Deserialize)]
struct Listing {
    node: ListedNode,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ListedNode {
    key: String,
    value: String,
    dir: bool,
    ttl: Option<i64>,
    nodes: Vec<Self>,
}

/// Returns the keys under `prefix` that are to be imported.
pub async fn read(
    source: &ImportSource,
    prefix: &[u8],
    is_wanted: bool,
    left_behind: &mut LeftBehind,
) -> Result<Tree, Failure> {
    let ImportSource::Running(etcd) = source else {
        const WHY: &str = "etcd's database file has no v2 keys";
        if is_wanted {
            return Err(Failure::Usage(format!("--v2 needs the URL of a running etcd: {WHY}")));
        }
        left_behind.add_possible(
            "v2 keys",
            &format!("{WHY}. If you use the v2 API, import from etcd's URL with --v2"),
        );
        return Ok(Tree::new());
    };

    let mut found = match list(etcd).await? {
        Ok(found) => found,
        Err((404, _)) if !is_wanted => return Ok(Tree::new()),
        Err((status, message)) => {
            let reason = format!(
                "etcd does not list them, which needs --enable-v2 and no v2 authentication: {message} status={status}"
            );
            left_behind.add_unnamed("v2 keys", reason);
            return Ok(Tree::new());
        }
    };

    found.retain(|path, _| path.as_bytes().starts_with(prefix));
    left_behind.add_possible("hidden v2 keys", "etcd does not list names that begin with _");
    if is_wanted {
        return Ok(found);
    }
    left_behind.add("v2 keys", "--v2 is not set", found.into_keys());
    Ok(Tree::new())
}

async fn list(server: &GatewayClient) -> Result<Result<Tree, (u16, String)>, Failure> {
    let parse = |body: Vec<u8>| {
        let listing: Listing = serde_json::from_slice(&body).map_err(|error| (200, error.to_string()))?;
        let mut tree = Tree::new();
        let mut pending = listing.node.nodes;
        while let Some(ListedNode { key, value, dir, ttl, nodes }) = pending.pop() {
            tree.insert(key, V2Entry { value: (!dir).then_some(value), ttl });
            pending.extend(nodes);
        }
        Ok(tree)
    };
    Ok(server.call_v2("/v2/keys/", None).await?.and_then(parse))
}

#[derive(Default)]
pub struct V2Plan {
    /// The number of keys and directories in the source.
    pub total: usize,
    /// Those that the destination lacks, or has with other contents.
    writes: Tree,
    /// The paths that the destination has with other contents.
    pub conflicts: Vec<Vec<u8>>,
}

impl V2Plan {
    pub async fn build(source: Tree, here: &GatewayClient) -> Result<Self, Failure> {
        let mut plan = Self { total: source.len(), ..Self::default() };
        if source.is_empty() {
            return Ok(plan);
        }
        let unlisted = |(_, message)| Failure::Other(format!("Coracle: cannot list the v2 keys: {message}"));
        let existing = list(here).await?.map_err(unlisted)?;
        for (path, entry) in source {
            match existing.get(&path) {
                Some(found) if found.value == entry.value => continue,
                Some(_) => plan.conflicts.push(path.clone().into_bytes()),
                None => {}
            }
            plan.writes.insert(path, entry);
        }
        Ok(plan)
    }

    /// Returns the number of the source's keys and directories that the destination now has.
    pub async fn write(&self, here: &GatewayClient, left_behind: &mut LeftBehind) -> Result<usize, Failure> {
        let (directories, values): (Vec<_>, Vec<_>) =
            self.writes.iter().partition(|(_, it)| it.value.is_none());
        let mut imported = self.total;
        // Directories are created in order, because one that a child has created would lack its TTL.
        for (entries, concurrency) in [(directories, 1), (values, CONCURRENCY)] {
            let puts =
                entries.into_iter().map(|(path, entry)| async move { (path, put(here, path, entry).await) });
            let mut results = stream::iter(puts).buffered(concurrency);
            while let Some((path, result)) = results.next().await {
                if let Err((_, message)) = result? {
                    imported -= 1;
                    left_behind.add("v2 keys", &format!("Coracle rejects them: {message}"), [path.clone()]);
                }
            }
        }
        Ok(imported)
    }
}

async fn put(
    here: &GatewayClient,
    path: &str,
    entry: &V2Entry,
) -> Result<Result<Vec<u8>, (u16, String)>, Failure> {
    let encode = |text| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let path = path.split('/').map(encode).collect::<Vec<_>>().join("/");
    let contents =
        entry.value.as_deref().map_or("dir=true".to_owned(), |value| format!("value={}", encode(value)));
    let ttl = entry.ttl.map_or_default(|seconds| format!("&ttl={}", seconds.max(1)));
    here.call_v2(&format!("/v2/keys{path}"), Some(contents + &ttl)).await
}
