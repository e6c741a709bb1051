//! Authorizes watches. Each watch has its own auth context, so revoking a rule ends only the watches that need it.

use std::collections::VecDeque;

use coracle_api::Code;
use coracle_app::access::{Counted, Pass};
use coracle_app::{App, Fault, etcd};
use coracle_store::access::Verb;
use coracle_store::etcd::Keys;
use futures::{FutureExt, StreamExt, stream};
use tonic::Status;

use super::{NO_WATCH, Open};
use crate::call::{Answer, Dialect};
use crate::errors;
use crate::methods::{Answers, Requests};
use crate::serve::HEARING;
use crate::wire::Header;
use crate::wire::watch::WatchResponse;

/// The response stream for an unauthenticated caller. As in etcd, its first watch is rejected, which tells clients to
/// log in again.
pub fn turn_away(app: &App, dialect: Dialect, mut requests: Requests, status: Status) -> Answers {
    let etcd::Speaker { cluster, member, term } = etcd::speaker(app);
    let refusal = dialect.write(&WatchResponse {
        header: Some(Header { cluster_id: cluster, member_id: member, revision: 0, raft_term: term }),
        watch_id: NO_WATCH,
        created: true,
        canceled: true,
        cancel_reason: as_reason(&status),
        ..WatchResponse::default()
    });
    let answers = async move {
        let is_asked = matches!(tokio::time::timeout(HEARING, requests.next()).await, Ok(Some(Ok(_))));
        stream::iter(is_asked.then_some(Ok(refusal)).into_iter().chain([Err(status)]))
    };
    answers.flatten_stream().boxed()
}

/// Formats a status the way Go prints a gRPC error.
fn as_reason(status: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}

impl Open {
    /// Authorizes a new watch and returns its auth context. The first watch is counted with its stream. Each further
    /// one counts as a request and a stream against the caller's limits.
    pub(super) async fn admit(&mut self, keys: &Keys) -> Result<Pass, Fault> {
        let (app, pass) = (&self.call.app, self.call.pass.another());
        if !pass.skips_checks() {
            let is_first = std::mem::take(&mut self.is_new);
            pass.count_request(app, || is_first)?;
            pass.demand(app, Verb::Read.on(keys.names())).await?;
            if !self.forms.is_empty() {
                pass.count(app, Counted::Stream)?;
            }
        }
        Ok(pass)
    }

    /// The `cancel_reason` for a watch that is rejected or ended. Returns an error if the whole stream must end.
    pub(super) fn reason(&self, fault: &Fault) -> Answer<String> {
        let status = errors::status(fault);
        if fault.code != Code::Unauthenticated && self.call.refused(fault) {
            Ok(as_reason(&status))
        } else {
            Err(status)
        }
    }

    /// Whether a watch is still authorized. If not, cancels it and discards its unsent responses.
    pub(super) fn goes_on(&mut self, id: i64) -> Answer<bool> {
        let form = self.forms.get(&id).filter(|form| !form.pass.is_stranger());
        let Some(Err(fault)) = form.map(|form| form.pass.check(&self.call.app)) else { return Ok(true) };
        let cancel_reason = self.reason(&fault)?;
        self.watches.remove(id);
        self.forms.remove(&id);
        self.unsent.retain(|response| response.watch_id != id);
        self.unsent.push_back(WatchResponse { cancel_reason, ..self.end(id) });
        Ok(false)
    }

    /// Cancels the watches that are no longer authorized after a policy change. `unsent` must be empty.
    pub(super) async fn review(&mut self) -> Answer<()> {
        self.call.pass.check(&self.call.app).map_err(|fault| errors::status(&fault))?;
        let mut ended = VecDeque::new();
        for id in self.forms.keys().copied().collect::<Vec<_>>() {
            self.goes_on(id)?;
            ended.append(&mut self.unsent);
            tokio::task::consume_budget().await;
        }
        self.unsent = ended;
        Ok(())
    }
}
