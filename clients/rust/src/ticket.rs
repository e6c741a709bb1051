//! The identity of one claim, from before its first request until it is given back.
//!
//! Each request of a claim carries its name, and so does the call that ends it. That call therefore touches no other claim
//! of the session, and is right at any time: in line, after the grant, and before the first request has arrived.

use coracle_api::Effect;
use futures::future::join_all;

use crate::call::Call;
use crate::errand::{Errand, Tried, wait_for_earlier};
use crate::transport::Answer;
use crate::{Coracle, Error};

const HEADER: &str = "coracle-claim";

/// The name of a claim, if it can have one.
#[derive(Debug, Clone)]
pub(crate) struct Name(Option<String>);

impl Name {
    pub const NONE: Self = Self(None);

    pub fn draw(client: &Coracle) -> Self {
        // A command that is shown is there to be run more than once, and a name is good for one claim.
        Self((!client.transport.show_only).then(|| uuid::Uuid::new_v4().simple().to_string()))
    }

    /// The call under this name, in place of any other.
    pub fn on(&self, mut call: Call) -> Call {
        call.headers.retain(|(header, _)| header != HEADER);
        match &self.0 {
            Some(name) => call.header(HEADER, name),
            None => call,
        }
    }
}

/// A claim that is asked for, in line, or granted. Dropping it ends the claim.
#[derive(Debug)]
pub(crate) struct Ticket {
    client: Coracle,
    name: Name,
    /// One for each object that is claimed.
    endings: Vec<Errand>,
    /// Some request of it has had a good answer.
    is_placed: bool,
}

impl Ticket {
    /// A claim that is ended by these calls.
    pub async fn new(client: &Coracle, name: Name, endings: Vec<Call>, tried: Tried) -> Self {
        join_all(endings.iter().map(|call| wait_for_earlier(client, call))).await;
        let endings =
            endings.into_iter().map(|call| Errand::new(client, name.on(call), tried.clone())).collect();
        Self { client: client.clone(), name, endings, is_placed: false }
    }

    /// Make a request of the claim.
    pub async fn send(&mut self, call: Call) -> Result<Answer, Error> {
        let answer = self.client.send(self.name.on(call)).await?;
        self.is_placed = true;
        // An older cluster has not recorded the name, and after an upgrade the name would not end what that request made.
        if answer.text(HEADER).is_none() {
            for ending in &mut self.endings {
                ending.amend(|call| Name::NONE.on(call));
            }
        }
        Ok(answer)
    }

    /// The claim on one object is ended by this call from now on, which knows its token or generation.
    pub fn ends_by(&mut self, call: &Call) {
        for ending in &mut self.endings {
            ending.amend(|known| Call { path: call.path.clone(), ..known });
        }
    }

    /// End the claim now.
    pub async fn end(self) -> Result<(), Error> {
        join_all(self.endings.into_iter().map(Errand::run)).await.into_iter().collect()
    }

    /// End whatever may be left of a claim that has failed.
    pub async fn withdraw(self, error: &Error) {
        if !self.is_placed && error.effect() == Effect::None {
            self.forget();
        } else if error.is_undecided() {
            // The caller has waited for an answer long enough.
            drop(self);
        } else {
            let _ = self.end().await;
        }
    }

    /// The claim is over, or ends in another way.
    pub fn forget(self) {
        self.endings.into_iter().for_each(Errand::cancel);
    }
}
