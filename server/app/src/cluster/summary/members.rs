//! Decides from the members' health reports how many voters may fail.
//!
//! An operator restarts a node because of this figure, so it must never be too high. A voter counts as healthy only on
//! its own report, and only if it and every other healthy voter can reach each other. Whatever is unknown counts against
//! it.

mod attention;
mod rejections;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coracle_api::{AttentionItem, MemberState, MemberSummary, Role, Span, Summary};
use coracle_raft::node::{HealthReport, MAX_LAG_ENTRIES, MemberHealth, MemberStatus};
use coracle_raft::runtime;
use coracle_store::Timestamp;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::api_time;
use crate::App;
use crate::cluster::member;

/// The last survey and when it began. Only one runs at a time, and serves all callers that arrived before it began.
#[derive(Default)]
pub(super) struct SharedSurvey(Mutex<Option<(Instant, Arc<Survey>)>>);

impl SharedSurvey {
    /// Returns a survey that began at or after `not_before`.
    pub async fn since(&self, app: &App, not_before: Instant) -> Arc<Survey> {
        let mut last = self.0.lock().await;
        if let Some((_, survey)) = last.as_ref().filter(|(began, _)| *began >= not_before) {
            return survey.clone();
        }
        let began = Instant::now();
        let time = runtime::wall_clock();
        let health = app.node.gather_health().await.into_iter().collect();
        let quota_bytes = app.node.read(|store| store.settings().quota_bytes);
        let why_no_leader = app.node.why_no_leader();
        let survey =
            Arc::new(Survey::new(time, &member::all(app), &health, why_no_leader.as_deref(), quota_bytes));
        *last = Some((began, survey.clone()));
        survey
    }
}

/// The health of all members at one time.
pub(super) struct Survey {
    pub time: Timestamp,
    members: Vec<MemberSummary>,
    fault_tolerance: u64,
    attention: Vec<AttentionItem>,
}

/// A member, and its report if it sent one.
struct Assessed<'a> {
    id: u64,
    summary: MemberSummary,
    report: Option<&'a HealthReport>,
}

impl Survey {
    fn new(
        time: Timestamp,
        members: &[MemberStatus],
        health: &BTreeMap<u64, MemberHealth>,
        why_no_leader: Option<&str>,
        quota_bytes: u64,
    ) -> Self {
        let leader = members.iter().find(|member| member.leader);
        let lags = match leader.and_then(|leader| health.get(&leader.id)) {
            Some(MemberHealth::Reported(report)) => report.lags.iter().copied().collect(),
            _ => BTreeMap::new(),
        };

        let assess =
            |member: &MemberStatus| assess(member, health.get(&member.id), lags.get(&member.id).copied());
        let mut members: Vec<_> = members.iter().map(assess).collect();
        exclude_disconnected(&mut members);
        let fault_tolerance = if leader.is_some() { fault_tolerance(&members) } else { 0 };

        let mut attention = Vec::new();
        if leader.is_none() {
            attention.push(attention::no_leader(why_no_leader));
        }
        for member in &members {
            attention.extend(attention::availability(&member.summary, leader.is_some(), fault_tolerance));
            attention.extend(
                member.report.and_then(|report| attention::disk(&member.summary, report, quota_bytes)),
            );
            attention.extend(
                member.report.and_then(|report| attention::memory(&member.summary.name, report, quota_bytes)),
            );
            let clock = members
                .iter()
                .filter_map(|it| it.report?.wrong_clocks.as_ref())
                .flatten()
                .find(|(id, _)| *id == member.id);
            attention.extend(clock.map(|(_, ahead)| attention::clock(&member.summary.name, *ahead)));
            attention.extend(attention::certificate(&member.summary, time));
        }

        let reports = members.iter().filter_map(|it| Some((it.summary.name.as_str(), it.report?)));
        attention.extend(rejections::items(reports));
        Self { time, members: members.into_iter().map(|it| it.summary).collect(), fault_tolerance, attention }
    }

    pub fn add_to(&self, summary: &mut Summary) {
        let voters = || self.members.iter().filter(|member| member.role == Role::Voter);
        summary.leader = self.members.iter().find(|member| member.leader).map(|member| member.name.clone());
        summary.voters = voters().count() as u64;
        summary.healthy_voters = voters().filter(|voter| voter.problem.is_none()).count() as u64;
        summary.fault_tolerance = self.fault_tolerance;
        summary.members.clone_from(&self.members);
        summary.attention.extend_from_slice(&self.attention);
    }
}

fn assess<'a>(member: &MemberStatus, health: Option<&'a MemberHealth>, lag: Option<u64>) -> Assessed<'a> {
    let role = if member.voter { Role::Voter } else { Role::Learner };
    let name = member.member.name.clone();
    let client_url = member.member.client.clone();
    let mut summary = MemberSummary::new(member.id.to_string(), name, role, client_url);
    summary.leader = member.leader;
    summary.lag = lag;

    let mut report = None;
    (summary.state, summary.problem) = match health {
        None => (MemberState::Unknown, Some("has just been added".to_owned())),
        Some(MemberHealth::Unreachable(reason)) => {
            (MemberState::Down, Some(format!("cannot be reached ({reason})")))
        }
        Some(MemberHealth::Reported(reported)) => {
            report = Some(&**reported);
            summary.version = Some(reported.version.clone());
            summary.disk_free_bytes = reported.disk_free_bytes;
            summary.disk_total_bytes = reported.disk_total_bytes;
            summary.fsync =
                reported.fsync_micros.map(|micros| Span::from_millis_saturating(micros.div_ceil(1000)));
            summary.certificate_expires = reported.certificate_expires.map(api_time);
            let behind = lag.filter(|lag| *lag > MAX_LAG_ENTRIES);
            let behind = || behind.map(|lag| format!("is {lag} log entries behind the leader"));
            (MemberState::Up, reported.problem.clone().or_else(behind))
        }
    };

    Assessed { id: member.id, summary, report }
}

impl Assessed<'_> {
    fn is_healthy_voter(&self) -> bool {
        self.summary.role == Role::Voter && self.summary.problem.is_none()
    }

    fn cannot_reach(&self, other: &Self) -> bool {
        self.report.is_some_and(|report| report.unreachable.contains(&other.id))
    }

    fn loses_large_packets_to(&self, other: &Self) -> bool {
        self.report
            .and_then(|it| it.loses_large_packets_to.as_ref())
            .is_some_and(|ids| ids.contains(&other.id))
    }

    /// Describes what fails between two members, or returns `None` if nothing does.
    fn link_problem(&self, other: &Self) -> Option<String> {
        let own = &self.summary.name;
        let theirs = &other.summary.name;
        let calls = (self.cannot_reach(other), other.cannot_reach(self));
        let large_packets = (self.loses_large_packets_to(other), other.loses_large_packets_to(self));
        Some(match (calls, large_packets) {
            ((true, true), _) => theirs.clone(),
            ((true, false), _) => format!("{theirs} (calls from {own} to {theirs} fail)"),
            ((false, true), _) => format!("{theirs} (calls from {theirs} to {own} fail)"),
            (_, (true, true)) => format!("{theirs} (large packets are lost in both directions)"),
            (_, (true, false)) => format!("{theirs} (large packets from {own} to {theirs} are lost)"),
            (_, (false, true)) => format!("{theirs} (large packets from {theirs} to {own} are lost)"),
            (_, (false, false)) => return None,
        })
    }
}

/// Gives voters a problem until the remaining ones all reach each other. Two followers that reach only the leader work
/// well for now, but could not elect its successor.
fn exclude_disconnected(members: &mut [Assessed<'_>]) {
    loop {
        let healthy = || members.iter().enumerate().filter(|(_, member)| member.is_healthy_voter());
        let broken_links = healthy().map(|(index, one)| {
            (index, healthy().filter_map(|(_, other)| one.link_problem(other)).collect::<Vec<_>>())
        });
        let worst = broken_links
            .filter(|(_, others)| !others.is_empty())
            .max_by_key(|(index, others)| (others.len(), !members[*index].summary.leader));
        let Some((index, others)) = worst else { return };
        let problem = format!("has no working connection with {}", others.join(", "));
        members[index].summary.problem = Some(problem);
    }
}

/// The number of healthy voters beyond a majority. During a membership change there are two sets of voters, and this
/// node may not have learned of a change yet, so the smallest margin of any set that a healthy voter knows applies.
/// The leader's sets apply even if it is not healthy, because it learns of a change first.
fn fault_tolerance(members: &[Assessed<'_>]) -> u64 {
    let healthy: BTreeSet<u64> = members.iter().filter(|it| it.is_healthy_voter()).map(|it| it.id).collect();
    let margin = |voters: &Vec<u64>| {
        voters.iter().filter(|id| healthy.contains(id)).count().saturating_sub(voters.len() / 2 + 1)
    };
    let informed = members.iter().filter(|member| member.is_healthy_voter() || member.summary.leader);
    let sets = informed.filter_map(|member| member.report).flat_map(|report| &report.voter_sets);
    sets.map(margin).min().unwrap_or(0) as u64
}
