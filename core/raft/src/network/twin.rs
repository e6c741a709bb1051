//! Two processes with one identity: noticed by whoever meets both.
//!
//! With a copied data directory a member votes twice, and leads where nobody finds it. So each process draws a number
//! and tells it in its greetings. A number that is new for a member means that it was restarted, has moved, or was
//! copied. Its address tells which: while another process of that member answers there, the one that greets is refused.
//! It is greeted only after that is known, so until then it has neither voted nor appended.
//!
//! Who is right is not refused:
//! - restarted, however often: at its address it answers itself, or nobody does;
//! - not yet listening: nobody answers, and asking takes less time than who greets has patience;
//! - moved: at the old address nobody answers, or a stranger;
//! - back after a power cut: of the former process a connection is left, which answers no greeting;
//! - ended while we asked: nobody is told anything, and nothing is logged.
//!
//! A copy that is met while the original is away is taken for it. When the original is back, its number becomes the known
//! one, which ends all connections of the other number. The copy greets again, and is refused.
//!
//! Builds that know nothing of this tell 0. They are not asked about, and never told this reason.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::timeout;

use super::address::Address;
use super::dial::{Dial, first};
use super::hello::{Class, Hello};
use super::whereabouts::Whereabouts;
use crate::types::NodeId;

/// Below the time that a greeting has.
const QUESTION: Duration = Duration::from_secs(1);

/// For the log of whoever met both.
pub fn noticed(member: NodeId, one: &str, other: &str) {
    tracing::warn!(
        member,
        one,
        other,
        "two processes run as one member: one of them has a copied data directory"
    );
}

impl Dial {
    /// Where another process answers as the member that has greeted. `here` is where that was, if we dialled it.
    pub async fn twin(
        &self,
        member: &Whereabouts,
        theirs: &Hello,
        here: Option<&Arc<Address>>,
    ) -> Option<Arc<str>> {
        if theirs.process == 0 || member.process() == theirs.process {
            return None;
        }
        let elsewhere = |place: &Arc<Address>| here.is_none_or(|here| !Arc::ptr_eq(here, place));
        let places = member.places().into_iter().filter(elsewhere);
        let mut answers: FuturesUnordered<_> = places
            .map(|place| async move {
                let process = self.who_lives(&place, member.id).await?;
                (process != 0 && process != theirs.process).then(|| place.address.clone())
            })
            .collect();
        let another = async {
            loop {
                match answers.next().await {
                    Some(None) => {}
                    Some(another) => return another,
                    None => return None,
                }
            }
        };
        timeout(self.local.timing().with_round_trips(QUESTION, 3), another).await.ok().flatten()
    }

    /// The process that answers as this member there. Told without our number, so that it does not ask back.
    async fn who_lives(&self, place: &Arc<Address>, member: NodeId) -> Option<u64> {
        let ways = place.look_up().await.ok()?.into_iter().map(|address| async move {
            let asked = async {
                let mut reader = self.connect(place, address).await?;
                let anonymous =
                    || Hello { process: 0, ..Hello::new(self.local.greeting(), member, Class::Control) };
                self.exchange(&mut reader, anonymous).await
            };
            asked.await.map_err(|e| vec![e])
        });
        let theirs = first(ways).await.ok()?;
        let is_member = theirs.from == member && theirs.cluster == self.local.greeting().cluster;
        is_member.then_some(theirs.process)
    }
}
