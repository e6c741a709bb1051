//! The attention items about the leader and the members. Their thresholds follow the alert rules in
//! `deploy/monitoring/alerts.yml`.

use coracle_api::{AttentionItem, MemberState, MemberSummary, Role, Severity, Span};
use coracle_host::budget;
use coracle_raft::node::{HealthReport, MAX_LAG_ENTRIES};
use coracle_store::Timestamp;

use crate::attention::quoted;
use crate::cluster::summary::{named, percent};

const LOW_DISK_PERCENT: u128 = 15;
/// Free space is ample, however large the disk is, if it holds the log and a checkpoint of a full quota. A checkpoint
/// takes up to this many times the size of its rows.
const CHECKPOINT_OVERHEAD: u64 = 4;
const LOG_BYTES: u64 = 2 << 30;
const CERTIFICATE_WARNING_MILLIS: u64 = 14 * 24 * 3600 * 1000;

pub(super) fn no_leader(why: Option<&str>) -> AttentionItem {
    let why = why.unwrap_or("no leader yet: an election is in progress");
    let message = format!(
        "This node cannot serve writes, and this summary comes from its local state, which may be out of date. It has \
         {why}."
    );
    AttentionItem::new("no_leader", Severity::Critical, message)
}

/// The item for a member that has a problem. Without a leader all members have one, so only those that are down count.
pub(super) fn availability(
    member: &MemberSummary,
    has_leader: bool,
    fault_tolerance: u64,
) -> Option<AttentionItem> {
    let name = &member.name;
    let problem = member.problem.as_ref()?;
    let (kind, advice) = match member.state {
        MemberState::Down => {
            ("member_down", "Start it, fix the connection, or replace it if it is permanently lost.")
        }
        _ if !has_leader => return None,
        MemberState::Up if member.version.is_none() => {
            let shown = quoted(name);
            let message = format!(
                "The member {shown} {problem}, so it does not count toward the fault tolerance. Until it is upgraded, \
                 check it with `coracle cluster health`."
            );
            return Some(named(AttentionItem::new("member_unhealthy", Severity::Warning, message), name));
        }
        _ if member.lag > Some(MAX_LAG_ENTRIES) => {
            ("member_lagging", "If it does not catch up, check its disk and its network.")
        }
        _ => ("member_unhealthy", "If that continues, check its log."),
    };

    let (severity, caution) = if member.role == Role::Voter && fault_tolerance == 0 {
        (Severity::Critical, " Do not restart another voter until it is healthy.")
    } else {
        (Severity::Warning, "")
    };
    let shown = quoted(name);
    let message = format!("The member {shown} {problem}. {advice}{caution}");
    Some(named(AttentionItem::new(kind, severity, message), name))
}

pub(super) fn disk(member: &MemberSummary, report: &HealthReport, quota_bytes: u64) -> Option<AttentionItem> {
    let name = &member.name;
    let (severity, state) = if report.is_disk_full {
        (Severity::Critical, "is full".to_owned())
    } else {
        let ample = quota_bytes.saturating_mul(CHECKPOINT_OVERHEAD).saturating_add(LOG_BYTES);
        let free = report.disk_free_bytes.filter(|free| *free < ample)?;
        let free = percent(free, report.disk_total_bytes.filter(|total| *total > 0)?);
        (free < LOW_DISK_PERCENT).then(|| (Severity::Warning, format!("has only {free}% free space")))?
    };
    let shown = quoted(name);
    let message = format!("The disk of {shown} {state}. Free some space, or enlarge the disk.");
    Some(named(AttentionItem::new("disk", severity, message), name))
}

pub(super) fn memory(name: &str, report: &HealthReport, quota_bytes: u64) -> Option<AttentionItem> {
    let shortage = budget::shortage(quota_bytes, report.memory_bytes?)?;
    let shown = quoted(name);
    let message = format!(
        "The member {shown} has {shortage}. Add memory, or lower the quota with `coracle cluster set --quota`."
    );
    Some(named(AttentionItem::new("memory", Severity::Warning, message), name))
}

pub(super) fn clock(name: &str, ahead_millis: i64) -> AttentionItem {
    let offset = Span::from_millis_saturating((ahead_millis.unsigned_abs() + 500) / 1000 * 1000);
    let direction = if ahead_millis > 0 { "ahead of" } else { "behind" };
    let shown = quoted(name);
    let message = format!(
        "The clock of {shown} is {offset} {direction} the cluster's time, by which schedules fire. Correct the wrong \
         clocks with NTP, and finish any upgrade. The cluster follows a majority of the clocks within seconds."
    );
    named(AttentionItem::new("clock", Severity::Warning, message), name)
}

pub(super) fn certificate(member: &MemberSummary, now: Timestamp) -> Option<AttentionItem> {
    let name = &member.name;
    let expires = member.certificate_expires?;
    let (severity, verb) = match expires.unix_ms().saturating_sub(now.0) {
        0 => (Severity::Critical, "expired"),
        1..CERTIFICATE_WARNING_MILLIS => (Severity::Warning, "expires"),
        _ => return None,
    };
    let shown = quoted(name);
    let message = format!(
        "A certificate of {shown} {verb} at {expires}. Renew it; the node reloads the file by itself."
    );
    Some(named(AttentionItem::new("certificate", severity, message), name))
}
