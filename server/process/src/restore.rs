//! Creates a new cluster offline, from a snapshot (`snapshot restore`) or from a member's data directory (`recover`).

use std::net::Ipv4Addr;
use std::path::Path;

use coracle_host::config::Config;
use coracle_raft::refound::{Amendment, Founding, Source, refound};
pub use coracle_raft::refound::{Refounded, Replacement};
use coracle_raft::types::Member;
use coracle_recipes::{Recipes, counter};
use coracle_store::{Epoch, Operation, Reply, Store};

use crate::{backup, home};

/// The operator's options for a restore or recovery.
#[derive(Debug, Clone, Default)]
pub struct Beginning {
    /// The new epoch, in seconds since 1970. `None` means the current time.
    pub epoch: Option<u64>,
    /// Counters that issue IDs, each with the amount by which to advance it.
    pub advance: Vec<(String, i64)>,
    pub replacement: Replacement,
}

/// The result of a restore or recovery.
#[derive(Debug, Clone)]
pub struct Restored {
    pub cluster: Refounded,
    /// Each counter that was advanced, with its old and new value.
    pub advanced: Vec<(String, i64, i64)>,
    /// The other counters, which are back at their restored values.
    pub set_back: Vec<String>,
    /// Authentication is enabled in the restored state.
    pub is_closed: bool,
    /// A warning if the directory remains accessible to other users.
    pub warning: Option<String>,
}

/// Creates the data directory of the node that `config` describes from a snapshot.
///
/// # Errors
/// A message for the operator, for example if the snapshot is invalid or does not fit in memory.
pub async fn restore(file: &Path, config: &Config, beginning: Beginning) -> Result<Restored, String> {
    // Report an invalid file with the same messages as `verify`, before anything is created.
    let contents = backup::check(file).map_err(|error| format!("{error} file={}", file.display()))?;
    backup::check_memory(&contents)?;
    // The node announces its real address when it starts. Any address can replace loopback, and `0.0.0.0` cannot be
    // dialed.
    let mut peer = config.peer_listen;
    if peer.ip().is_unspecified() {
        peer.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let own = Member::new(config.name.clone(), peer.to_string(), "");
    let (founders, token) = (home::founders(config), config.cluster_token.clone());
    let founding = Founding { own: Some(own), founders, token, ..Founding::default() };
    make(Source::Snapshot(file), &config.data, founding, beginning).await
}

/// Creates a single-node cluster in `data` from the data directory `from`.
///
/// # Errors
/// A message for the operator, for example if `from` is not a data directory.
pub async fn recover(from: &Path, data: &Path, beginning: Beginning) -> Result<Restored, String> {
    if from.is_file() {
        return Err(format!(
            "--from is a file, not a data directory: `coracle snapshot restore` reads a backup, and `coracle import-etcd` a snapshot of etcd from={}",
            from.display()
        ));
    }
    make(Source::Directory(from), data, Founding::default(), beginning).await
}

async fn make(
    source: Source<'_>,
    data: &Path,
    founding: Founding,
    beginning: Beginning,
) -> Result<Restored, String> {
    let Beginning { epoch, mut advance, replacement } = beginning;
    // Initial members must produce the same rows even if they were given the counters in a different order.
    advance.sort();
    let mut counters = Counters { advance, ..Counters::default() };
    let founding = Founding { epoch: epoch.map(Epoch), replacement, ..founding };
    let made = refound(source, data, founding, || Box::new(Recipes), &mut counters).await;
    let cluster = made.map_err(|error| error.to_string())?;
    let Counters { advanced, set_back, is_closed, .. } = counters;
    Ok(Restored { cluster, advanced, set_back, is_closed, warning: crate::modes::close(data) })
}

/// Advances the counters of [`RestoreParameters`], and collects what [`RestoreSummary`] says about the state.
#[derive(Default)]
struct Counters {
    advance: Vec<(String, i64)>,
    advanced: Vec<(String, i64, i64)>,
    set_back: Vec<String>,
    is_closed: bool,
}

impl Amendment for Counters {
    fn plan(&mut self, store: &Store) -> Vec<Operation> {
        self.is_closed = store.policy().is_closed();
        self.set_back = counter::names(store.view(), "", None, usize::MAX);
        let mut operations = Vec::new();
        for (given, delta) in &self.advance {
            let is_stored = coracle_recipes::stored::object(store.view(), counter::NAME, given);
            let name: String = if is_stored { given.into() } else { coracle_api::name::fold(given).into() };
            let repeated = self.advanced.iter().rfind(|(other, ..)| *other == name);
            let before = repeated.map_or_else(|| counter::read(store.view(), &name).value, |(.., now)| *now);
            operations.push(counter::add(&name, *delta, None, None).encode());
            self.set_back.retain(|other| *other != name);
            self.advanced.push((name, before, before.saturating_add(*delta)));
        }
        operations
    }

    fn check(&mut self, replies: Vec<Reply>) -> Result<(), String> {
        for ((name, ..), reply) in self.advanced.iter().zip(replies) {
            coracle_app::Done::of(reply)
                .map_err(|fault| format!("the counter {name:?} cannot be advanced: {}", fault.detail))?;
        }
        Ok(())
    }
}
