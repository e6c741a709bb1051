//! The attention items about requests that the members have just rejected.

use std::collections::BTreeMap;

use coracle_api::{AttentionItem, CodeV2 as Code};
use coracle_raft::node::{HealthReport, RejectionStreak};

use crate::attention::{Kind, quantity};
use crate::cluster::summary::api_time;

/// The error codes that are reported, each with its remedy. A lost leader, a full disk and a full quota are left out,
/// because they have items of their own.
const REMEDIES: [(Code, &str); 9] = [
    (Code::Overloaded, "Send less, or raise --max-requests if the node has CPU to spare."),
    (Code::CommitTimeout, "Check the members' disks and the network between them."),
    (Code::QueueFull, "Start more consumers, or raise the queue's max_length."),
    (Code::TopicFull, "Raise the topic's retention limits."),
    (
        Code::NoHealthyInstance,
        "The node's log names the service. Check its instances, and the filters of the pick.",
    ),
    (Code::TooManyWaiters, "Find what the clients wait for, or raise --max-waiters."),
    (Code::TooManyStreams, "Look for a client that does not close its streams, or raise --max-streams."),
    (Code::TooManyInFlight, "Look for a consumer that does not acknowledge its messages."),
    (Code::LimitReached, "The audit log names the client. Fix it, or raise the limit of its role."),
];

/// Returns one item for each error code, from the names and reports of the members.
pub(super) fn items<'a>(reports: impl Iterator<Item = (&'a str, &'a HealthReport)>) -> Vec<AttentionItem> {
    let mut by_code = BTreeMap::<&str, Vec<(&str, &RejectionStreak)>>::new();
    for (member, report) in reports {
        for streak in report.rejections.iter().flatten() {
            by_code.entry(&streak.code).or_default().push((member, streak));
        }
    }
    let item = |(code, remedy): (Code, &str)| {
        let streaks = by_code.get(code.as_str())?;
        let members: Vec<_> = streaks.iter().map(|(member, _)| format!("`{member}`")).collect();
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
