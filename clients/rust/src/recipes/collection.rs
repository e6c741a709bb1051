//! Lists, watches and bulk-deletes the objects of one resource type.

use std::marker::PhantomData;

use coracle_api as api;
use reqwest::Method;
use serde::de::DeserializeOwned;

use crate::call::ApiCall;
use crate::session::all_pages;
use crate::{Coracle, Error, ListQuery, WatchBuilder};

/// All objects of one resource type: queues, topics, schedules, rate limits, barriers, latches, counters, groups or
/// fences.
#[derive(Debug, Clone)]
#[doc(alias = "collection")]
pub struct All<T> {
    pub(super) client: Coracle,
    path: &'static str,
    of: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned + Send + Sync + 'static> All<T> {
    pub(crate) fn new(client: Coracle, path: &'static str) -> Self {
        Self { client, path, of: PhantomData }
    }

    /// Lists the objects whose names start with `prefix`, sorted by name and read at a single revision.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn list(&self, prefix: &str) -> Result<Vec<T>, Error> {
        all_pages(&self.client, &ApiCall::get(self.path).query("prefix", prefix)).await
    }

    /// Starts a request to filter or count the objects.
    pub fn query(&self) -> ListQuery<T> {
        ListQuery::new(&self.client, self.path)
    }

    /// Watches the objects whose names start with `prefix`.
    pub fn watch(&self, prefix: &str) -> WatchBuilder<T> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(self.path).query("prefix", prefix))
    }
}

/// Implements `delete_prefix` for the resource types whose objects exist until they are deleted.
macro_rules! deleted_together {
    ($($Object:ty),*) => {$(
        impl All<$Object> {
            /// Deletes all objects whose names start with `prefix`. An empty prefix deletes all of them.
            ///
            /// # Errors
            /// See [`Error`].
            pub async fn delete_prefix(&self, prefix: &str) -> Result<api::Deleted, Error> {
                let call = ApiCall::write(Method::DELETE, self.path).query("prefix", prefix);
                self.client.request_json(call.flag("all", prefix.is_empty())).await
            }
        }
    )*};
}

deleted_together!(api::Barrier, api::Latch, api::Counter, api::Fence, api::Schedule);
