//! Reports problems of deliveries, streams and subscriptions that no call returns as an error.

use std::fmt;
use std::sync::Arc;

use crate::Coracle;

type Callback = Arc<dyn Fn(&str) + Send + Sync>;

#[derive(Clone, Default)]
pub(crate) struct Warnings(Option<Callback>);

impl Warnings {
    pub fn report(&self, text: &str) {
        if let Some(callback) = &self.0 {
            callback(text);
        } else {
            tracing::warn!("{text}");
        }
    }
}

impl fmt::Debug for Warnings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Warnings")
    }
}

impl Coracle {
    /// Returns a handle that passes warnings about its deliveries, streams and subscriptions to `callback`, instead of
    /// logging them. An example is a message that arrives after its visibility timeout.
    #[must_use]
    pub fn with_warnings(&self, callback: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self { warnings: Warnings(Some(Arc::new(callback))), ..self.clone() }
    }
}
