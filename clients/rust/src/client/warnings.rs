//! Reports problems of deliveries, streams and subscriptions that no call returns as an error.

use std::fmt;
use std::sync::Arc;

use coracle_api::Effect;

use crate::call::ApiCall;
use crate::{Coracle, Error};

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

    /// Warns that `call` has failed to settle messages, unless their deliveries had ended or [`Self::close`] reports it.
    pub(crate) fn warn_if_unsettled(&self, call: &ApiCall, error: &Error) {
        let had_ended = error.effect() == Effect::None
            && error.problem().is_some_and(|problem| matches!(problem.status, 404 | 409 | 410));
        if had_ended || matches!(error, Error::Closed { .. }) {
            return;
        }

        self.warnings.report(&format!(
            "messages may stay in flight until their deliveries end, because a call in the background has failed \
             call={}: {error}",
            call.path_without_query()
        ));
    }
}
