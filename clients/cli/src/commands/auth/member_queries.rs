//! Queries every cluster member for data that each node keeps only in its own memory: the authentication dry run, and
//! the last use of tokens.

use std::time::Duration;

use coracle_client::Auth;
use coracle_client::api::auth::Rejection;
use coracle_client::api::{Instant, Span};
use serde::Serialize;

use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::exit::Failure;

const TIMEOUT: Duration = Duration::from_secs(3);

/// Sends `request` to every member. Returns the responses, and an error description for each member that gave none.
pub async fn query_all_members<T>(
    connection: &Connection,
    request: impl AsyncFn(Auth) -> Result<T, coracle_client::Error>,
) -> Result<(Vec<T>, Vec<String>), Failure> {
    let client = connection.client()?;
    let members = client.cluster().members().await?;

    // A single node may be reachable only by the given URL, for example through a container's published port.
    let is_alone = members.len() == 1;
    let results = futures::future::join_all(members.iter().map(async |member| {
        let failed = |why: &dyn std::fmt::Display| format!("{}: {why}", member.name);
        let timeout = connection.timeout.map_or(TIMEOUT, Span::as_duration);
        let client = if is_alone {
            Ok(client.clone())
        } else {
            connection.client_for_node(&member.client_url, timeout)
        };
        let client = client.map_err(|_| failed(&"it has no usable client URL"))?;
        request(client.auth()).await.map_err(|error| failed(&error))
    }))
    .await;

    let mut responses = Vec::new();
    let mut unreachable = Vec::new();
    for result in results {
        match result {
            Ok(response) => responses.push(response),
            Err(why) => unreachable.push(why),
        }
    }
    Ok((responses, unreachable))
}

/// The dry-run reports of all members, merged.
#[derive(Default, Serialize)]
pub struct ClusterDryRun {
    /// Whether requests are being checked.
    pub active: bool,
    pub would_reject: Vec<Rejection>,
    pub dropped: u64,
    pub unreachable: Vec<String>,
}

impl ClusterDryRun {
    /// Queries all members. With `since`, includes only the clients that were seen within that time.
    pub async fn collect(connection: &Connection, since: Option<Span>) -> Result<Self, Failure> {
        let (reports, unreachable) = query_all_members(connection, async |auth| auth.dry_run().await).await?;
        let now =
            std::time::UNIX_EPOCH.elapsed().map_or(0, |it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX));
        let start = Instant::from_unix_ms(since.map_or(0, |since| now.saturating_sub(since.as_millis())));
        let mut all = Self { unreachable, ..Self::default() };
        for report in reports {
            all.active |= report.active;
            all.dropped += report.dropped;
            report.rejections.into_iter().filter(|it| it.last_seen >= start).for_each(|it| all.add(it));
        }
        all.would_reject.sort_by_key(|it| std::cmp::Reverse(it.last_seen));
        Ok(all)
    }

    fn add(&mut self, new: Rejection) {
        let is_same = |it: &&mut Rejection| {
            (&it.principal, &it.from, &it.reason) == (&new.principal, &new.from, &new.reason)
        };
        let Some(known) = self.would_reject.iter_mut().find(is_same) else {
            return self.would_reject.push(new);
        };
        known.count += new.count;
        known.missing.extend(new.missing);
        known.missing.sort();
        known.missing.dedup();
        if new.last_seen > known.last_seen {
            known.last_seen = new.last_seen;
            known.request = new.request;
        }
    }

    /// The report as the lines of a table.
    pub fn fields(&self) -> Vec<(&'static str, String)> {
        let line = |it: &Rejection| {
            let missing =
                if it.missing.is_empty() { String::new() } else { format!(" ({})", it.missing.join("; ")) };
            let Rejection { principal, reason, count, request, last_seen, .. } = it;
            let from = it.from.as_deref().unwrap_or("an unknown address");
            let text = format!(
                "{principal} from {from}: {reason}{missing} requests={count} last={last_seen} {request}"
            );
            ("would reject", readable(text.as_bytes()))
        };

        let mut fields: Vec<_> = self.would_reject.iter().map(line).collect();
        if self.active && fields.is_empty() {
            fields.push(("would reject", "no client seen so far".to_owned()));
        }
        if self.dropped > 0 {
            fields.push(("not shown", format!("{} older entries", self.dropped)));
        }
        fields.extend(self.unreachable.iter().map(|why| ("no report from", why.clone())));
        fields
    }
}
