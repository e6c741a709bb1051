//! Identifies one claim from before its first request until it is released.
//!
//! Every request for a claim carries the claim's name, and so does the call that ends it. That call therefore affects
//! no other claim of the session. It is correct at any time: while waiting, after the grant, or before the first
//! request has arrived.

use coracle_api::Effect;
use futures::future::join_all;

use crate::call::Call;
use crate::errand::{Errand, Tried, wait_for_earlier};
use crate::transport::Answer;
use crate::{Coracle, Error};

const HEADER: &str = "coracle-claim";

/// The unique name of a claim, or none if the claim cannot have one.
#[derive(Debug, Clone)]
pub(crate) struct Name(Option<String>);

impl Name {
    pub const NONE: Self = Self(None);

    pub fn draw(client: &Coracle) -> Self {
        // A printed curl command may be run repeatedly, but a name is valid for only one claim.
        Self((!client.transport.show_only).then(|| uuid::Uuid::new_v4().simple().to_string()))
    }

    /// Sets this claim name on `call`, replacing any other.
    pub fn on(&self, mut call: Call) -> Call {
        call.headers.retain(|(header, _)| header != HEADER);
        match &self.0 {
            Some(name) => call.header(HEADER, name),
            None => call,
        }
    }
}

/// A claim that is requested, waiting or granted. Dropping the handle ends the claim.
#[derive(Debug)]
pub(crate) struct Ticket {
    client: Coracle,
    name: Name,
    /// The tasks that end the claim, one for each claimed object.
    endings: Vec<Errand>,
    /// Whether any request for the claim has succeeded.
    is_placed: bool,
}

impl Ticket {
    /// Creates a handle for a claim that the calls in `releases` end.
    pub async fn new(client: &Coracle, name: Name, endings: Vec<Call>, tried: Tried) -> Self {
        join_all(endings.iter().map(|call| wait_for_earlier(client, call))).await;
        let endings =
            endings.into_iter().map(|call| Errand::new(client, name.on(call), tried.clone())).collect();
        Self { client: client.clone(), name, endings, is_placed: false }
    }

    /// Sends a request with the claim's name.
    pub async fn send(&mut self, call: Call) -> Result<Answer, Error> {
        let answer = self.client.send(self.name.on(call)).await?;
        self.is_placed = true;
        // An older cluster did not record the name. After an upgrade, a release by name would not end this claim.
        if answer.text(HEADER).is_none() {
            for ending in &mut self.endings {
                ending.amend(|call| Name::NONE.on(call));
            }
        }
        Ok(answer)
    }

    /// Replaces the path of the release call for a single-object claim, once its token or generation is known.
    pub fn ends_by(&mut self, call: &Call) {
        for ending in &mut self.endings {
            ending.amend(|known| Call { path: call.path.clone(), ..known });
        }
    }

    /// Ends the claim now.
    pub async fn end(self) -> Result<(), Error> {
        join_all(self.endings.into_iter().map(Errand::run)).await.into_iter().collect()
    }

    /// Cleans up whatever a failed claim may have left in the cluster.
    pub async fn withdraw(self, error: &Error) {
        if !self.is_placed && error.effect() == Effect::None {
            self.forget();
        } else if error.is_undecided() {
            // The caller has already waited for the full deadline, so clean up in the background.
            drop(self);
        } else {
            let _ = self.end().await;
        }
    }

    /// Cancels the cleanup, because the claim has ended or will be ended in another way.
    pub fn forget(self) {
        self.endings.into_iter().for_each(Errand::cancel);
    }
}
