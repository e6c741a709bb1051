//! Creates a new cluster offline, from a snapshot (`snapshot restore`) or from a member's data directory (`recover`).

use std::net::Ipv4Addr;
use std::path::Path;

use coracle_host::config::Config;
pub use coracle_raft::restore::{Replacement, RestoreReport};
use coracle_raft::restore::{RestoreAmendment, RestoreOptions, RestoreSource, restore_cluster};
use coracle_raft::storage::REPLACED;
use coracle_raft::types::Member;
use coracle_recipes::{Recipes, counter};
use coracle_store::{Epoch, Operation, Reply, Store};

use crate::backup;
use crate::bootstrap::data_dir;

/// The operator's options for a restore or recovery.
#[derive(Debug, Clone, Default)]
pub struct RestoreParameters {
    /// The new epoch, in seconds since 1970. `None` means the current time.
    pub epoch: Option<u64>,
    /// Counters that issue IDs, each with the amount by which to advance it.
    pub advance: Vec<(String, i64)>,
    pub replacement: Replacement,
}

/// The result of a restore or recovery.
#[derive(Debug, Clone)]
pub struct RestoreSummary {
    pub cluster: RestoreReport,
    /// Each counter that was advanced, with its old and new value.
    pub advanced: Vec<(String, i64, i64)>,
    /// The other counters, which are back at their restored values.
    pub rolled_back: Vec<String>,
    /// Authentication is enabled in the restored state.
    pub is_auth_enabled: bool,
    /// A warning if the directory remains accessible to other users.
    pub warning: Option<String>,
}

/// Creates the data directory of the node that `config` describes from a snapshot.
///
/// # Errors
/// A message for the operator, for example if the snapshot is invalid or does not fit in memory.
pub async fn restore(
    file: &Path,
    config: &Config,
    options: RestoreParameters,
) -> Result<RestoreSummary, String> {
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

    let initial_members = data_dir::initial_members(config);
    let token = config.cluster_token.clone();
    let restore_options =
        RestoreOptions { own: Some(own), initial_members, token, ..RestoreOptions::default() };
    create_cluster(RestoreSource::Snapshot(file), &config.data, restore_options, options).await
}

/// Creates a single-node cluster in `data` from the data directory `from`, or with `without_log` from its checkpoint alone.
///
/// # Errors
/// A message for the operator, for example if `from` is not a data directory.
pub async fn recover(
    from: &Path,
    data: &Path,
    without_log: bool,
    options: RestoreParameters,
) -> Result<RestoreSummary, String> {
    if from.is_file() {
        return Err(format!(
            "--from is a file, not a data directory: `coracle snapshot restore` reads a backup, and `coracle import-etcd` a snapshot of etcd from={}",
            from.display()
        ));
    }

    let marker = from.join(REPLACED);
    if marker.exists() && options.replacement != Replacement::Trial {
        return Err(format!(
            "this member's cluster was replaced, so its data lacks the newer cluster's writes. To examine it, pass --trial. To return to it, stop the newer cluster and delete {}",
            marker.display()
        ));
    }

    let source = if without_log { RestoreSource::Checkpoint(from) } else { RestoreSource::Directory(from) };
    create_cluster(source, data, RestoreOptions::default(), options).await
}

async fn create_cluster(
    source: RestoreSource<'_>,
    data: &Path,
    restore_options: RestoreOptions,
    options: RestoreParameters,
) -> Result<RestoreSummary, String> {
    let RestoreParameters { epoch, mut advance, replacement } = options;
    // Initial members must produce the same rows even if they were given the counters in a different order.
    advance.sort();
    let mut counters = CounterAdvance { advance, ..CounterAdvance::default() };
    let restore_options = RestoreOptions { epoch: epoch.map(Epoch), replacement, ..restore_options };

    let made = restore_cluster(source, data, restore_options, || Box::new(Recipes), &mut counters).await;
    let cluster = made.map_err(|error| error.to_string())?;
    let CounterAdvance { advanced, rolled_back: set_back, is_auth_enabled: is_closed, .. } = counters;
    Ok(RestoreSummary {
        cluster,
        advanced,
        rolled_back: set_back,
        is_auth_enabled: is_closed,
        warning: crate::bootstrap::file_modes::restrict_to_owner(data),
    })
}

/// Advances the counters of [`RestoreParameters`], and collects what [`RestoreSummary`] says about the state.
#[derive(Default)]
struct CounterAdvance {
    advance: Vec<(String, i64)>,
    advanced: Vec<(String, i64, i64)>,
    rolled_back: Vec<String>,
    is_auth_enabled: bool,
}

impl RestoreAmendment for CounterAdvance {
    fn plan(&mut self, store: &Store) -> Vec<Operation> {
        self.is_auth_enabled = store.policy().is_auth_enabled();
        self.rolled_back = counter::names(store.view(), "", None, usize::MAX);
        let mut operations = Vec::new();
        for (given, delta) in &self.advance {
            let is_stored = coracle_recipes::exists::object(store.view(), counter::NAME, given);
            let name: String = if is_stored { given.into() } else { coracle_api::name::fold(given).into() };
            let repeated = self.advanced.iter().rfind(|(other, ..)| *other == name);
            let before = repeated.map_or_else(|| counter::read(store.view(), &name).value, |(.., now)| *now);
            operations.push(counter::add(&name, *delta, None, None).encode());
            self.rolled_back.retain(|other| *other != name);
            self.advanced.push((name, before, before.saturating_add(*delta)));
        }
        operations
    }

    fn check(&mut self, replies: Vec<Reply>) -> Result<(), String> {
        for ((name, ..), reply) in self.advanced.iter().zip(replies) {
            coracle_app::AppReply::of(reply)
                .map_err(|error| format!("the counter {name:?} cannot be advanced: {}", error.detail))?;
        }
        Ok(())
    }
}
