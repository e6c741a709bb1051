//! Receives the messages of `queue work`, with a session if the queue is `single_active`.

use std::time::Duration;

use coracle_client::api::Code;
use coracle_client::{Coracle, Error, Job, Session};
use tokio::sync::Mutex;

use super::Work;
use crate::support::connection::retry_while_unavailable;

const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Receiver<'a> {
    client: Coracle,
    work: &'a Work,
    /// Opened when the queue first requires one, and again after it has ended.
    session: Mutex<Option<Session>>,
}

impl<'a> Receiver<'a> {
    pub fn new(client: Coracle, work: &'a Work) -> Self {
        Self { client, work, session: Mutex::default() }
    }

    /// Receives a message, and also returns the session that it depends on. The first call fails if the cluster is
    /// unreachable; later calls wait out any outage.
    pub async fn receive(&self, is_first: bool) -> Result<(Vec<Job>, Option<Session>), Error> {
        let mut session = self.session.lock().await;
        loop {
            if session.as_ref().is_some_and(|session| session.valid_for().is_zero()) {
                *session = None;
            }
            match self.receive_with(session.as_ref(), is_first).await {
                Err(error)
                    if error.code()
                        == Some(if session.is_some() {
                            Code::SessionExpired
                        } else {
                            Code::SessionRequired
                        }) =>
                {
                    let open =
                        || self.client.session().name(format!("queue work {}", self.work.queue)).open();
                    *session = Some(retry_while_unavailable(open).await?);
                }
                received => return Ok((received?, session.clone())),
            }
        }
    }

    /// Closes the session, so that another worker becomes the active consumer at once. Otherwise it expires.
    pub async fn close(&self) {
        if let Some(session) = self.session.lock().await.take() {
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, session.close()).await;
        }
    }

    async fn receive_with(&self, session: Option<&Session>, is_first: bool) -> Result<Vec<Job>, Error> {
        let mut receive = self.client.queue(&self.work.queue).receive();
        let mut visibility = self.work.options.visibility;
        if session.is_some() && visibility.is_none() {
            // With a session, the server does not apply the queue's timeout by itself.
            let queue = self.client.queue(&self.work.queue).show_v2().await;
            visibility = queue.ok().and_then(|queue| queue.config.visibility);
        }
        if let Some(visibility) = visibility {
            receive = receive.visibility(visibility.into());
        }
        if let Some(owner) = &self.work.options.owner {
            receive = receive.owner(owner);
        }
        if let Some(session) = session {
            receive = receive.session(session.id());
        }
        if is_first {
            receive.await
        } else {
            retry_while_unavailable(|| receive.clone().wait(Duration::MAX)).await
        }
    }
}
