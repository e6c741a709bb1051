//! Selects the problems that [`ClusterApi::dismiss`](super::ClusterApi::dismiss) ends.

use reqwest::Method;

use crate::call::ApiCall;

/// Problems about lost messages or expired services. A `family` is `queues`, `topics` or `services`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dismissal {
    family: String,
    parameters: Vec<(&'static str, String)>,
}

impl Dismissal {
    /// The lost messages of a queue.
    #[must_use]
    pub fn queue(name: &str) -> Self {
        Self::new("queues", &[("name", name)])
    }

    /// The lost messages of a subscription to a topic or pattern.
    #[must_use]
    pub fn subscription(topic: &str, name: &str) -> Self {
        Self::new("topics", &[("name", topic), ("subscription", name)])
    }

    /// The expiry of a service's last instance.
    #[must_use]
    pub fn service(name: &str) -> Self {
        Self::new("services", &[("name", name)])
    }

    /// The problems of all objects whose names start with `prefix`, which may be empty.
    #[must_use]
    pub fn prefix(family: &str, prefix: &str) -> Self {
        Self::new(family, &[("prefix", prefix)])
    }

    /// The losses for which the server's list had no space.
    #[must_use]
    pub fn unlisted(family: &str) -> Self {
        Self::new(family, &[("unlisted", "true")])
    }

    /// Dismisses nothing if more than `messages` are lost by now. This does not apply to a prefix.
    #[must_use]
    pub fn lost(mut self, messages: u64) -> Self {
        self.parameters.push(("lost", messages.to_string()));
        self
    }

    fn new(family: &str, parameters: &[(&'static str, &str)]) -> Self {
        let parameters = parameters.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        Self { family: family.to_owned(), parameters }
    }

    pub(super) fn to_call(&self) -> ApiCall {
        let call = ApiCall::write(Method::POST, "/v1/attention/dismiss").query("family", self.family.clone());
        self.parameters.iter().fold(call, |call, (name, value)| call.query(name, value.clone()))
    }
}
