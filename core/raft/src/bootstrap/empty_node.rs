//! Decides whether a node with an empty data directory may bootstrap
//! (`docs/internals/design/membership.md`).
//!
//! It may if there was a moment at which every initial member was empty, and it already had this directory then. Either it
//! observes that moment, or a member that has bootstrapped lists its directory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coracle_store::InjectedBug;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::data_dir::{bootstrap_identity, read_or_create_key};
use crate::errors::StartError;
use crate::options::{Options, StartMode};
use crate::runtime::Listener;
use crate::transport::inquiry::{self, DirectoryReport};
use crate::transport::{KeyedLogThrottle, PeerAddress};
use crate::types::Fingerprint;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// For how long the same directories must be empty. Members that joined later dial this node within that time, and a vote of
/// a lost directory expires.
const QUIET_PERIOD: Duration = Duration::from_millis(1500);

/// A node that has no identity yet.
pub struct EmptyNode {
    options: Options,
    report: DirectoryReport,
    /// The names and addresses of the other initial members, if this node is one.
    others: Option<Vec<(String, Arc<PeerAddress>)>>,
    knows_of_data: AtomicBool,
}

impl EmptyNode {
    /// `options.start` lists the initial members. With `replaces`, a request to join replaces the member that has this
    /// node's name and peer address.
    ///
    /// # Errors
    /// If the node's key cannot be written, or the list is invalid.
    pub fn new(options: Options, replaces: bool) -> Result<Self, StartError> {
        let name = &options.member.name;
        let key = read_or_create_key(&options.data)?.public();
        let mut report = DirectoryReport {
            name: name.clone(),
            directory: (&key).into(),
            replaces,
            ..DirectoryReport::default()
        };

        let mut others = None;
        if let StartMode::Bootstrap { members, token } = &options.start
            && members.iter().any(|member| member.name == *name)
        {
            report.cluster = bootstrap_identity(members, token, &options.member)?.cluster.to_be_bytes();
            let members = members.iter().filter(|member| member.name != *name);
            others =
                Some(members.map(|member| (member.name.clone(), PeerAddress::new(&member.peer))).collect());
        }

        Ok(Self { options, report, others, knows_of_data: AtomicBool::new(false) })
    }

    /// Records that a cluster exists. This process then takes part in no new bootstrap, even if that cluster is lost.
    pub fn note_existing_cluster(&self) {
        self.knows_of_data.store(true, Ordering::Release);
    }

    /// Serves the peer port until this node may bootstrap, which may be never. Returns [`Options::initial_directories`].
    ///
    /// # Errors
    /// If the port cannot be opened.
    pub async fn wait_to_bootstrap(&self) -> Result<Vec<Fingerprint>, StartError> {
        let address = self.options.peer_listen;
        let listener =
            Listener::bind(address).await.map_err(|reason| StartError::Listen { address, reason })?;
        let report = || DirectoryReport {
            knows_of_data: self.knows_of_data.load(Ordering::Acquire),
            ..self.report.clone()
        };
        tokio::select! {
            biased;
            never = inquiry::serve(listener, &self.options.keyring, report, || self.note_existing_cluster()) => match never {},
            directories = self.poll_initial_members() => Ok(directories),
        }
    }

    async fn poll_initial_members(&self) -> Vec<Fingerprint> {
        let Some(others) = &self.others else { return std::future::pending().await };
        let Options { keyring, timing, .. } = &self.options;
        let logged = KeyedLogThrottle::default();
        let mut unchanged = (Vec::new(), Instant::now());

        loop {
            let began = Instant::now();
            let reports =
                join_all(others.iter().map(|(name, peer)| inquiry::inquire(keyring, name, peer))).await;

            let mut empty = vec![self.report.directory];
            let mut obstacles = Vec::new();
            for ((name, peer), report) in others.iter().zip(reports) {
                match report {
                    Ok(report) if self.is_listed_in(&report) => return report.initial_directories,
                    Ok(report) if report.knows_of_data => self.note_existing_cluster(),
                    Ok(report) if report.cluster == self.report.cluster => empty.push(report.directory),
                    Ok(_) => {
                        obstacles.push(format!("{name} has another --initial-cluster or --cluster-token"));
                    }
                    Err(_) if InjectedBug::SilentMemberCountsAsEmpty.is_on() => {}
                    Err(cause) => {
                        obstacles.push(format!("{name} at {} may have data: {cause}", peer.address));
                    }
                }
            }
            if self.knows_of_data.load(Ordering::Acquire) {
                obstacles = vec![format!(
                    "the cluster exists, so this node must join it with --join. If it was a member and has lost its data, first run `coracle cluster replace {}`, or give it --auto-replace. If a majority has lost its data, or only some members were restored, see docs/operations/disaster-recovery.md",
                    self.report.name
                )];
            }

            if !obstacles.is_empty() {
                unchanged.0.clear();
                if logged.should_log(obstacles.clone()) {
                    tracing::info!("not bootstrapping: {}", obstacles.join("; "));
                }
            } else if unchanged.0 != empty {
                // The reports of one round are from different moments. Two equal rounds also hold for the time between them.
                unchanged = (empty, Instant::now());
            } else if began >= unchanged.1 + timing.scale(QUIET_PERIOD) {
                return empty;
            }

            sleep(POLL_INTERVAL).await;
        }
    }

    fn is_listed_in(&self, report: &DirectoryReport) -> bool {
        let is_own =
            |it: &Fingerprint| *it == self.report.directory || InjectedBug::LostDiskBootstrapsLate.is_on();
        report.cluster == self.report.cluster && report.initial_directories.iter().any(is_own)
    }
}
