//! Compacts the history on disk. The leader asks every member what exceeds the limits or does not fit on its disk, and
//! compacts up to the newest of those revisions.
//!
//! A member with holes in its archive underestimates the history, so any report is safe to act on. For the same reason
//! a leader with holes still enforces the limits, through the reports of the others.

use std::sync::Arc;
use std::time::Duration;

use coracle_store::{Revision, Settings, Timestamp};
use futures::future::join_all;
use tokio::time::{Instant, timeout_at};

use super::compaction;
use crate::messages::history::{RetentionLimits, RetentionReport, RevisionRange};
use crate::messages::{PeerQuery, PeerRequest, PeerResponse};
use crate::state::inner::NodeInner;
use crate::status::MemberStatus;

const TICK: Duration = Duration::from_millis(500);
/// A report may wait for reads of the archive, which have a low priority.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long changes must be missing on every member before they are given up.
const LOST_AFTER: Duration = Duration::from_mins(1);
/// The same while a member does not respond, which may have them.
const LOST_WITH_SILENT_MEMBER_AFTER: Duration = Duration::from_hours(1);
const WARN_INTERVAL: Duration = Duration::from_mins(10);

pub async fn run(node: Arc<NodeInner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut lost = LostHistory::default();
    let mut warned_at = None::<Instant>;

    while !node.shared.stopping() {
        tick.tick().await;
        let Some(limits) = limits(&node).filter(|_| node.is_leader()) else {
            lost = LostHistory::default();
            continue;
        };

        let members = node.members();
        let reports = join_all(members.iter().map(|member| report_of(&node, member, limits))).await;

        let compacted = node.shared.read().store.archive_start();
        let mut target = compacted;
        for (member, report) in members.iter().zip(&reports) {
            let Some(report) = report else { continue };
            if report.crowded_out > compacted.max(report.expired)
                && warned_at.is_none_or(|at| at.elapsed() >= WARN_INTERVAL)
            {
                warned_at = Some(Instant::now());
                tracing::warn!(
                    member = member.member.name,
                    revision = report.crowded_out.0,
                    "compacting history early, because a member is low on disk space"
                );
            }
            target = target.max(report.expired).max(report.crowded_out);
        }

        if let Some(revision) = lost.observe(&reports, Instant::now()).filter(|revision| *revision > target) {
            tracing::warn!(revision = revision.0, "compacting history that no member has");
            target = revision;
        }

        if target > compacted && node.is_leader() {
            let _ = compaction::propose(&node, target).await;
        }
    }
}

/// Returns the current limits, or `None` if no history is on disk.
fn limits(node: &NodeInner) -> Option<RetentionLimits> {
    let applied = node.shared.read();
    let store = &applied.store;
    let settings = applied.store.settings();
    let horizon = Timestamp(node.shared.clock.stamp().0.saturating_sub(settings.history_age.0));
    let bytes = settings.history_bytes;
    let is_default_size = bytes == Settings::default_at(store.level()).history_bytes
        && node.settings_flags.history_bytes.is_none();
    let has_archive = store.tail_start() > store.archive_start();
    has_archive.then_some(RetentionLimits { horizon, bytes, is_default_size })
}

async fn report_of(
    node: &Arc<NodeInner>,
    member: &MemberStatus,
    limits: RetentionLimits,
) -> Option<RetentionReport> {
    let deadline = Instant::now() + node.timing.with_round_trips(REPORT_TIMEOUT, 2);
    if member.id == node.id {
        return timeout_at(deadline, node.retention_report(limits)).await.ok();
    }
    if member.reachable == Some(false) {
        return None;
    }
    match node.call_peer(member.id, &PeerRequest::Query(PeerQuery::Retention(limits)), deadline).await {
        Ok(PeerResponse::Retention(report)) => Some(report),
        _ => None,
    }
}

/// Tracks the newest revision that no responding member has.
#[derive(Default)]
struct LostHistory {
    /// That revision, and since when it has been missing.
    missing: Option<(Revision, Instant)>,
    /// Since when all members have reported it as missing.
    confirmed_since: Option<Instant>,
}

impl LostHistory {
    /// Takes the reports of all members, and returns the revision if it has been missing for long enough.
    fn observe(&mut self, reports: &[Option<RetentionReport>], now: Instant) -> Option<Revision> {
        let lists: Vec<&[RevisionRange]> = reports.iter().flatten().map(|report| &*report.missing).collect();
        let lacks =
            |list: &[RevisionRange], at| list.iter().any(|range| range.after < at && at <= range.upto);
        // The newest revision that all members lack ends a range of one of them.
        let ends = lists.iter().copied().flatten().map(|range| range.upto);
        let newest = ends.filter(|end| lists.iter().all(|list| lacks(list, *end))).max();
        if newest != self.missing.map(|(revision, _)| revision) {
            *self = Self { missing: newest.map(|revision| (revision, now)), confirmed_since: None };
        }
        let (revision, since) = self.missing?;
        self.confirmed_since = (lists.len() == reports.len()).then(|| self.confirmed_since.unwrap_or(now));
        let is_confirmed = self.confirmed_since.is_some_and(|since| now - since >= LOST_AFTER);
        (is_confirmed || now - since >= LOST_WITH_SILENT_MEMBER_AFTER).then_some(revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the revision that is given up after the members have reported these holes for `duration`.
    fn given_up(members: &[Option<&[(u64, u64)]>], duration: Duration) -> Option<u64> {
        let range =
            |&(after, upto): &(u64, u64)| RevisionRange { after: Revision(after), upto: Revision(upto) };
        let report = |holes: &[(u64, u64)]| RetentionReport {
            missing: holes.iter().map(range).collect(),
            ..RetentionReport::default()
        };
        let reports: Vec<_> = members.iter().map(|holes| holes.map(report)).collect();
        let mut lost = LostHistory::default();
        let start = Instant::now();
        assert_eq!(lost.observe(&reports, start), None);
        lost.observe(&reports, start + duration).map(|revision| revision.0)
    }

    #[test]
    fn only_history_that_every_member_lacks_is_given_up() {
        let one = Some(&[(0, 10), (20, 30)][..]);
        let other = Some(&[(5, 20)][..]);
        assert_eq!(given_up(&[one], LOST_AFTER), Some(30));
        assert_eq!(given_up(&[one], LOST_AFTER / 2), None);
        assert_eq!(given_up(&[one, other], LOST_AFTER), Some(10));
        assert_eq!(given_up(&[one, other, Some(&[])], LOST_WITH_SILENT_MEMBER_AFTER), None);
        assert_eq!(given_up(&[one, other, None], 10 * LOST_AFTER), None);
        assert_eq!(given_up(&[one, other, None], LOST_WITH_SILENT_MEMBER_AFTER), Some(10));
    }
}
