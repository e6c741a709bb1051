//! Divides a node's memory among everything that clients can make grow (`docs/internals/design/http-api.md`).
//!
//! A setting that the operator gives replaces its share, and leaves the others as they are. `tests/memory/run` measures
//! the costs, and checks the sum.

use coracle_api::ByteSize;
use coracle_store::Settings;

use crate::Config;

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;

/// What a busy node needs whatever its limit: its code and threads, the history's tail, tombstones, the checkpoint's
/// cache, and the minimum space for stored replies.
const FIXED_BYTES: u64 = 80 * MIB;

/// The limits that fit into an amount of memory. Sizes are in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryBudget {
    /// The memory that is divided, if it is known.
    pub memory: Option<u64>,
    /// The size up to which the process may grow for clients. The rest is for checkpoints, snapshots and its code.
    pub ceiling: usize,
    pub clients: ClientShares,
    /// The quota of a new cluster.
    pub quota: u64,
    /// The history that a new cluster keeps in memory, if the default is too much. A checkpoint copies it several times.
    pub history_memory: Option<u64>,
    /// Writes that are proposed and not yet applied. They take about three times this much memory.
    pub pending_writes: u64,
    /// The largest state that keeps serving while a snapshot is loaded beside it.
    pub state_beside_snapshot: u64,
    /// The default of `--max-unsent`.
    pub bodies: u64,
    /// The log between two checkpoints.
    pub checkpoint_bytes: u64,
    pub log_cache: usize,
    pub pool_cache: usize,
    pub service_list_cache: usize,
    /// Connections beyond the limit, for health checks, renewals, releases and claims.
    pub reserved_connections: usize,
}

/// The bytes that clients can use for each purpose even when the quota is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientShares {
    pub connections: usize,
    pub requests: usize,
    pub uploads: usize,
    pub responses: usize,
    pub renewals: usize,
}

impl MemoryBudget {
    /// Divides this many bytes. An unknown amount counts as ample.
    #[must_use]
    pub fn of(known: Option<u64>) -> Self {
        let memory = known.unwrap_or(u64::MAX);
        let divisible = divisible(memory);

        Self {
            memory: known,
            ceiling: to_usize(memory / 6 * 5),
            clients: ClientShares {
                connections: to_usize(divisible / 6),
                requests: to_usize(divisible / 24),
                uploads: to_usize(divisible / 12),
                responses: to_usize(divisible / 12),
                renewals: to_usize(divisible / 48),
            },
            quota: (max_quota(memory) / MIB * MIB).clamp(MIB, Settings::default().quota_bytes),
            history_memory: Some(memory / 256).filter(|bytes| *bytes < Settings::HISTORY_MEMORY),
            pending_writes: (memory / 64).clamp(2 * MIB, 64 * MIB),
            state_beside_snapshot: memory / 32,
            bodies: (memory / 4).clamp(4 * MIB, 256 * MIB),
            checkpoint_bytes: (memory / 16).clamp(4 * MIB, 64 * MIB),
            log_cache: to_usize((memory / 64).min(8 * MIB)),
            pool_cache: to_usize((divisible / 24).min(128 * MIB)),
            service_list_cache: to_usize((divisible / 96).min(32 * MIB)),
            reserved_connections: to_usize((memory / (2 * MIB)).clamp(64, 256)),
        }
    }

    /// Sets the limits that the operator has not given. The cluster's settings are not set here.
    #[must_use]
    pub fn apply_to(self, mut config: Config) -> Config {
        if !config.is_given("checkpoint_bytes") {
            config.checkpoint_bytes = ByteSize(self.checkpoint_bytes);
        }

        config.budget = self;
        config
    }
}

/// Returns a line for each setting, with the value that a node with this much memory uses, and where that comes from.
#[must_use]
pub fn describe_settings(config: &Config, memory: Option<u64>) -> Vec<String> {
    let ample = effective_settings(config, None);
    let effective = effective_settings(config, memory);

    let mut lines = Vec::new();
    for ((setting, value, origin), (_, usual, _)) in effective.values().into_iter().zip(ample.values()) {
        let reason = if value == usual { "" } else { ", lowered for the available memory" };
        lines.push(format!("{} = {value:?}  # {origin}{reason}", setting.name));
    }
    lines
}

/// Returns the settings of a node that bootstraps a cluster with this much memory.
fn effective_settings(config: &Config, memory: Option<u64>) -> Config {
    let budget = MemoryBudget::of(memory);
    let mut effective = budget.apply_to(config.clone());

    effective.max_unsent.get_or_insert(ByteSize(budget.bodies));
    if !config.is_given("quota") {
        effective.quota = ByteSize(budget.quota);
    }
    if let Some(bytes) = budget.history_memory.filter(|_| !config.is_given("history_memory")) {
        effective.history_memory = ByteSize(bytes);
    }
    effective
}

/// Whether a node with this much memory can hold a full quota. True if the memory is unknown.
#[must_use]
pub fn fits(quota: u64, memory: Option<u64>) -> bool {
    // Machines of one size differ a little in the memory that they report.
    memory.is_none_or(|memory| quota - quota / 8 <= max_quota(memory))
}

/// Describes how `memory` falls short of `quota`, if it does, as "too little memory for the quota …".
#[must_use]
pub fn shortage(quota: u64, memory: u64) -> Option<String> {
    let whole_mib = |bytes: u64| ByteSize(bytes / MIB * MIB);
    (!fits(quota, Some(memory))).then(|| {
        format!(
            "too little memory for the quota of {}: its {} hold a quota of {}",
            ByteSize(quota),
            whole_mib(memory),
            whole_mib(max_quota(memory))
        )
    })
}

/// With its reserve, its stored replies and its unsaved changes, a byte of quota takes about two bytes of memory.
fn max_quota(memory: u64) -> u64 {
    (divisible(memory) / 3).min(memory / 4)
}

/// Below 128 MiB the fixed costs may not fit. The shares then shrink in proportion, so that a quiet node still works.
fn divisible(memory: u64) -> u64 {
    memory.saturating_sub(FIXED_BYTES).max(memory / 8 * 3)
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1024 * MIB;

    #[test]
    fn ample_memory_keeps_the_documented_defaults() {
        for memory in [None, Some(4 * GIB), Some(64 * GIB)] {
            let config = MemoryBudget::of(memory).apply_to(Config::default());
            assert_eq!(config.values(), Config::default().values());
        }
    }

    #[test]
    fn a_flag_wins_even_with_the_default_value() {
        let flags = [("checkpoint_bytes".to_owned(), "64MiB".to_owned())];
        let config = MemoryBudget::of(Some(128 * MIB)).apply_to(Config::load(flags, [], None).unwrap());
        assert_eq!(config.checkpoint_bytes, ByteSize(64 * MIB));
    }

    #[test]
    fn the_printed_settings_have_the_derived_limits() {
        let flags = [("max_waiters".to_owned(), "10000".to_owned())];
        let lines = describe_settings(&Config::load(flags, [], None).unwrap(), Some(128 * MIB));
        for expected in [
            r#"quota = "16MiB"  # default, lowered for the available memory"#,
            r#"max_connections = "12000"  # default"#,
            r#"max_unsent = "32MiB"  # default, lowered for the available memory"#,
            r#"max_waiters = "10000"  # flag"#,
        ] {
            assert!(lines.iter().any(|line| line == expected), "{expected} in {lines:#?}");
        }

        let lines = describe_settings(&Config::default(), Some(64 * GIB));
        assert!(lines.iter().any(|line| line == r#"max_unsent = "256MiB"  # default"#), "{lines:#?}");
    }

    #[test]
    fn a_new_cluster_fits_into_its_memory() {
        for (memory, quota) in
            [(64 * GIB, 2 * GIB), (8 * GIB, 2 * GIB), (GIB, GIB / 4), (128 * MIB, 16 * MIB)]
        {
            assert_eq!(MemoryBudget::of(Some(memory)).quota, quota);
            assert!(fits(quota, Some(memory)));
        }
        assert_eq!(MemoryBudget::of(Some(1000)).quota, MIB);
        assert!(fits(2 * GIB, Some(8 * GIB - 200 * MIB)));
        assert!(!fits(2 * GIB, Some(6 * GIB)));
        assert!(fits(u64::MAX, None));
    }
}
