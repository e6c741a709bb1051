//! The `summary` command, which shows whether a node can be lost and what needs attention.

use std::io::Write as _;

use coracle_client::SummaryUpdate;
use coracle_client::api::{MemberState, MemberSummary, Role, Severity, Summary};
use futures::StreamExt;

use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::output::{self, OutputFormat};
use crate::support::progress::human_bytes;

/// Show whether a node can be lost, and what needs attention
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  coracle summary
  coracle summary --watch -o ndjson
  [ \"$(coracle summary -o raw)\" -ge 1 ] && systemctl restart coracle

This works on any node, also without a leader. With -o raw, it prints only the number of voters that may fail.")]
pub struct SummaryArgs {
    /// Print a new summary about every two seconds, until interrupted
    #[arg(long)]
    watch: bool,
}

pub async fn run(connection: &Connection, args: SummaryArgs) -> Result<(), Failure> {
    let cluster = connection.client()?.cluster();
    let output = connection.output();
    if !args.watch {
        let summary = cluster.summary().await?;
        return match output.format() {
            OutputFormat::Table => print_report(connection, &summary),
            _ => output.item(&summary, &[("fault tolerance", summary.fault_tolerance.to_string())]),
        };
    }

    let mut updates = cluster.watch_summary();
    while let Some(update) = updates.next().await {
        match update? {
            SummaryUpdate::Summary(summary) => match output.format() {
                OutputFormat::Table => {
                    writeln!(std::io::stdout(), "--- {}", summary.time)?;
                    print_report(connection, &summary)?;
                }
                OutputFormat::Raw => writeln!(std::io::stdout(), "{}", summary.fault_tolerance)?,
                OutputFormat::Json | OutputFormat::Ndjson => output::line(&mut std::io::stdout(), &summary)?,
            },
            SummaryUpdate::Reconnecting { detail, .. } => report!("coracle: reconnecting: {detail}"),
            _ => {}
        }
    }
    Ok(())
}

fn print_report(connection: &Connection, summary: &Summary) -> Result<(), Failure> {
    print_lines(&attention(summary))?;
    print_lines(&[verdict(summary)])?;
    let header = ["MEMBER", "ROLE", "STATE", "LAG", "DISK FREE", "FSYNC", "VERSION", "CERTIFICATE EXPIRES"];
    connection.output().list(&summary.members, &header, member_row)?;
    print_lines(&contents(summary))
}

/// Prints lines that may contain names chosen by other clients.
fn print_lines(lines: &[String]) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    for line in lines {
        writeln!(out, "{}", readable(line.as_bytes()))?;
    }
    Ok(())
}

/// States whether a node can be lost.
fn verdict(summary: &Summary) -> String {
    let health = format!("{} of {} voters are healthy", summary.healthy_voters, summary.voters);
    match summary.fault_tolerance {
        _ if summary.leader.is_none() => format!("No node can be lost: {} has no leader.", summary.node),
        0 if summary.voters == 1 => "No node can be lost: the cluster has only one voter.".to_owned(),
        0 if summary.healthy_voters > summary.voters / 2 + 1 => {
            format!("No node can be lost: {health}, but the membership is changing.")
        }
        0 => format!("No node can be lost: {health}, and a majority is needed."),
        1 => format!("One node can be lost: {health}."),
        tolerance => format!("{tolerance} nodes can be lost: {health}."),
    }
}

fn attention(summary: &Summary) -> Vec<String> {
    let items = summary.attention.iter().map(|item| {
        let severity = if item.severity == Severity::Critical { "critical" } else { "warning" };
        let age = item.since.map(|since| age(summary.time.unix_ms().saturating_sub(since.unix_ms())));
        format!("{severity:8}  {:>4}  {}", age.unwrap_or_default(), item.message)
    });
    let deadlocks = summary.deadlocks.iter().map(|it| format!("deadlock  {}: {}", it.time, it.message));
    let mut lines: Vec<_> = items.chain(deadlocks).collect();
    if lines.is_empty() {
        let is_checked = summary.counted_at.is_some();
        lines.push(
            if is_checked { "Nothing needs attention." } else { "The node is still checking its objects." }
                .to_owned(),
        );
    }
    lines.push(String::new());
    lines
}

/// Formats milliseconds in the largest unit that fits, such as `17m`.
fn age(millis: u64) -> String {
    match millis / 1000 {
        seconds @ ..60 => format!("{seconds}s"),
        seconds @ ..3600 => format!("{}m", seconds / 60),
        seconds @ ..86_400 => format!("{}h", seconds / 3600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

fn member_row(member: &MemberSummary) -> Vec<String> {
    let role = match member.role {
        _ if member.leader => "leader",
        Role::Voter => "voter",
        Role::Learner => "learner",
        Role::Unknown => "unknown",
    };
    let state = match member.state {
        MemberState::Up if member.problem.is_none() => "healthy",
        MemberState::Up => "up, not healthy",
        MemberState::Down => "down",
        MemberState::Unknown => "unknown",
    };

    let figures = [
        member.lag.map(|lag| lag.to_string()),
        member.disk_free_bytes.map(human_bytes),
        member.fsync.map(|fsync| fsync.to_string()),
        member.version.clone(),
        member.certificate_expires.map(|expires| expires.to_string()),
    ];
    let figures = figures.map(|figure| figure.unwrap_or_else(|| "-".to_owned()));
    [readable(member.name.as_bytes()), role.to_owned(), state.to_owned()].into_iter().chain(figures).collect()
}

fn contents(summary: &Summary) -> Vec<String> {
    let used = human_bytes(summary.storage.used_bytes);
    let quota = human_bytes(summary.storage.quota_bytes);

    let counts = summary.counts.iter().filter(|count| count.total > 0);
    let counts: Vec<_> = counts.map(|count| format!("{} {}", count.family, count.total)).collect();
    let counts = match (counts.is_empty(), summary.counted_at.is_some()) {
        (true, true) => "none".to_owned(),
        (true, false) => "still counting".to_owned(),
        (false, true) => counts.join(", "),
        (false, false) => counts.join(", ") + "; still counting the rest",
    };

    let mut lines =
        vec![String::new(), format!("storage   {used} of {quota}"), format!("objects   {counts}")];
    if let Some(sample) = summary.samples.iter().flatten().next_back() {
        let writes = sample.writes;
        let requests = sample.requests;
        let errors = sample.errors;
        let node = &summary.node;
        lines.push(format!(
            "activity  {writes} writes/s; on {node}, {requests} requests/s and {errors} errors/s"
        ));
    }
    if let Some(token) = &summary.token_expiry {
        lines.push(format!("tokens    {} expires next, at {}", token.name, token.expires));
    }
    lines
}

#[cfg(test)]
mod tests {
    use coracle_client::api::Instant;

    use super::*;

    #[test]
    fn the_verdict_states_how_many_nodes_can_be_lost() {
        for (leader, healthy, voters, tolerance, expected) in [
            (Some("n2"), 3, 3, 1, "One node can be lost: 3 of 3 voters are healthy."),
            (Some("n2"), 5, 5, 2, "2 nodes can be lost: 5 of 5 voters are healthy."),
            (
                Some("n2"),
                2,
                3,
                0,
                "No node can be lost: 2 of 3 voters are healthy, and a majority is needed.",
            ),
            (
                Some("n2"),
                3,
                3,
                0,
                "No node can be lost: 3 of 3 voters are healthy, but the membership is changing.",
            ),
            (Some("n1"), 1, 1, 0, "No node can be lost: the cluster has only one voter."),
            (None, 0, 3, 0, "No node can be lost: n1 has no leader."),
        ] {
            let mut summary = Summary::new(1, Instant::from_unix_ms(0), String::new(), "n1".to_owned());
            summary.leader = leader.map(str::to_owned);
            summary.healthy_voters = healthy;
            summary.voters = voters;
            summary.fault_tolerance = tolerance;
            assert_eq!(verdict(&summary), expected);
        }
    }
}
