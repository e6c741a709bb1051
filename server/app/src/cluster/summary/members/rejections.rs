//! The attention items about requests that the members have just rejected.

use std::collections::BTreeMap;

use coracle_api::{AttentionItem, ErrorCode};
use coracle_raft::node::{HealthReport, RejectionStreak};

use crate::attention::{Kind, quantity, quoted};
use crate::cluster::summary::api_time;

/// The error codes that are reported, each with its remedy. A lost leader, a full disk and a full quota are left out,
/// because they have items of their own.
const REMEDIES: [(ErrorCode, &str); 9] = [
    (
        ErrorCode::Overloaded,
        "Check the disks, send less, or raise --max-requests if the node has CPU to spare.",
    ),
    (ErrorCode::CommitTimeout, "Check the members' disks and the network between them."),
    (ErrorCode::QueueFull, "Start more consumers, or raise the queue's max_length."),
    (ErrorCode::TopicFull, "Raise the topic's retention limits."),
    (
        ErrorCode::NoHealthyInstance,
        "The node's log names the service. Check its instances, and the filters of the pick.",
    ),
    (ErrorCode::TooManyWaiters, "Find what the clients wait for, or raise --max-waiters."),
    (ErrorCode::TooManyStreams, "Look for a client that does not close its streams, or raise --max-streams."),
    (ErrorCode::TooManyInFlight, "Look for a consumer that does not acknowledge its messages."),
    (ErrorCode::LimitReached, "The audit log names the client. Fix it, or raise the limit of its role."),
];

/// Returns one item for each error code, from the names and reports of the members.
pub(super) fn items<'a>(reports: impl Iterator<Item = (&'a str, &'a HealthReport)>) -> Vec<AttentionItem> {
    let mut by_code = BTreeMap::<&str, Vec<(&str, &RejectionStreak)>>::new();
    for (member, report) in reports {
        for streak in report.rejections.iter().flatten() {
            by_code.entry(&streak.code).or_default().push((member, streak));
        }
    }

    let item = |(code, remedy): (ErrorCode, &str)| {
        let streaks = by_code.get(code.as_str())?;
        let members: Vec<_> = streaks.iter().map(|(member, _)| quoted(member)).collect();
        let mut item = Kind::RejectedRequests.item(format!(
            "Requests are failing with `{}` on {}: {} so far. {remedy}",
            code.as_str(),
            members.join(", "),
            quantity(streaks.iter().map(|(_, streak)| streak.count).sum(), "request"),
        ));
        item.since = streaks.iter().map(|(_, streak)| streak.since).min().map(api_time);
        Some(item)
    };

    REMEDIES.into_iter().filter_map(item).collect()
}
