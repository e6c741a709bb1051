//! Schedules, which send a message to a queue or a topic at set times, once per cluster.

use coracle_api as api;
use reqwest::Method;

use crate::call::ApiCall;
use crate::escape::escape;
use crate::{All, Coracle, Error, Queue, WatchBuilder};

impl Coracle {
    /// Returns a handle to a schedule.
    #[must_use]
    pub fn schedule(&self, name: impl Into<String>) -> Schedule {
        Schedule { client: self.clone(), name: name.into() }
    }

    /// Returns the API to list, watch and delete schedules.
    #[must_use]
    pub fn schedules(&self) -> All<api::Schedule> {
        All::new(self.clone(), "/v1/schedules")
    }
}

/// A handle to one schedule. All requests can fail with an [`Error`].
///
/// Each message has the headers `schedule` (the name), `schedule-run` (the run's stable ID) and `schedule-time`.
#[derive(Debug, Clone)]
pub struct Schedule {
    client: Coracle,
    name: String,
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl Schedule {
    /// Creates or replaces the schedule. Repeating it changes nothing, so every instance can call it at startup.
    pub async fn configure(&self, config: &api::ScheduleConfig) -> Result<api::Schedule, Error> {
        self.client.request_json(ApiCall::write(Method::PUT, self.path("")).json(config)?).await
    }

    /// Returns the schedule with its next times and recent runs.
    pub async fn show(&self) -> Result<api::Schedule, Error> {
        self.client.request_json(ApiCall::get(self.path(""))).await
    }

    /// Returns the queue that the schedule now sends to, for its [`Queue::worker`]. Fails with [`Error::Invalid`] if
    /// the schedule publishes to a topic.
    pub async fn queue(&self) -> Result<Queue, Error> {
        let api::ScheduleConfig { queue, topic, .. } = self.show().await?.config;
        queue.map(|queue| self.client.queue(queue)).ok_or_else(|| {
            let name = &self.name;
            let topic = topic.unwrap_or_default();
            Error::Invalid(format!(
                "the schedule publishes to a topic, so it has no queue; subscribe to the topic schedule={name} topic={topic}"
            ))
        })
    }

    /// Stops firing until [`Self::resume`] is called.
    pub async fn pause(&self) -> Result<api::Schedule, Error> {
        self.client.request_json(ApiCall::write(Method::POST, self.path("/pause"))).await
    }

    /// Continues with the next time from now on. The times of the pause do not fire.
    pub async fn resume(&self) -> Result<api::Schedule, Error> {
        self.client.request_json(ApiCall::write(Method::POST, self.path("/resume"))).await
    }

    /// Sends the message now, in addition to the due times and even while the schedule is paused.
    #[doc(alias = "run_now")]
    pub async fn trigger(&self) -> Result<api::ScheduleTriggered, Error> {
        self.client.request_json(ApiCall::write(Method::POST, self.path("/trigger"))).await
    }

    /// Deletes the schedule, but not the messages that it has sent.
    pub async fn delete(&self) -> Result<api::Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, self.path(""))).await
    }

    /// Watches the schedule.
    pub fn watch(&self) -> WatchBuilder<api::Schedule> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(self.path("")))
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    fn path(&self, tail: &str) -> String {
        format!("/v1/schedules/{}{tail}", escape(self.name.as_bytes()))
    }
}
