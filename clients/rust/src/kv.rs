//! The key-value API: put, get, delete and append.

pub(crate) mod list;
pub(crate) mod versions;

use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::time::Duration;

use coracle_api::{
    Deleted, Entry, ErrorCode, Instant, Key, ListedEntry, Put as PutResult, SessionId, Span, Value,
};
use reqwest::Method;
use serde::Serialize;

use crate::call::ApiCall;
use crate::escape::key_path;
use crate::{Coracle, Error, Fence, History, List, Session, WatchBuilder};

pub(crate) type RequestFuture<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>;

/// The key-value API. Keys and values are arbitrary bytes. A key is at least 1 byte and at most the server's limit.
#[derive(Debug, Clone)]
pub struct Kv {
    client: Coracle,
}

impl Kv {
    pub(crate) fn new(client: Coracle) -> Self {
        Self { client }
    }

    /// Creates or replaces a key.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl Into<Value>) -> Put {
        let call = ApiCall::write(Method::PUT, path_of(key.as_ref()));
        Put { client: self.client.clone(), call, value: value.into(), fences: Vec::new() }
    }

    /// Creates or replaces a key with a JSON value.
    ///
    /// # Errors
    /// Fails if the value cannot be serialized as JSON.
    pub fn put_json(&self, key: impl AsRef<[u8]>, value: &impl Serialize) -> Result<Put, Error> {
        let json = serde_json::to_vec(value).map_err(|error| Error::Invalid(error.to_string()))?;
        Ok(self.put(key, Value::new(json, "application/json")))
    }

    /// Creates a key with a server-generated name: `directory`, `/` and a number that increases with each append.
    pub fn append(&self, directory: impl AsRef<[u8]>, value: impl Into<Value>) -> Put {
        let mut key = directory.as_ref().to_vec();
        if !key.ends_with(b"/") {
            key.push(b'/');
        }
        let call = ApiCall::write(Method::POST, path_of(&key));
        Put { client: self.client.clone(), call, value: value.into(), fences: Vec::new() }
    }

    /// Makes an existing key expire after `time`, without rewriting its value.
    pub fn expire(&self, key: impl AsRef<[u8]>, time: Duration) -> Put {
        self.persist(key).expires_in(time)
    }

    /// Makes an existing key permanent, without rewriting its value: it loses its deadline or session. Add
    /// [`Put::expires_at`] to set another deadline instead.
    pub fn persist(&self, key: impl AsRef<[u8]>) -> Put {
        let mut put = self.put(key, "");
        put.call = put.call.flag("keep_value", true);
        put
    }

    /// Reads a key. The result is `None` if it does not exist.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Get {
        let key = key.as_ref();
        Get { client: self.client.clone(), call: ApiCall::get(path_of(key)), key: key.into() }
    }

    pub fn delete(&self, key: impl AsRef<[u8]>) -> Delete {
        let call = ApiCall::write(Method::DELETE, path_of(key.as_ref()));
        Delete { client: self.client.clone(), call, fences: Vec::new() }
    }

    /// Deletes every key that starts with `prefix`. An empty prefix deletes all keys.
    pub fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> DeleteRange {
        let prefix = prefix.as_ref();
        let call =
            ApiCall::write(Method::DELETE, "/v1/kv").query("prefix", prefix).flag("all", prefix.is_empty());
        DeleteRange { client: self.client.clone(), call, fences: Vec::new() }
    }

    /// Lists the keys that start with `prefix`, in key order.
    pub fn list(&self, prefix: impl AsRef<[u8]>) -> List {
        List::new(self.client.clone(), prefix.as_ref())
    }

    /// Reads one key's changes that are still in the cluster's history. See also [`Self::versions`].
    pub fn history(&self, key: impl AsRef<[u8]>) -> History {
        History::new(self.client.clone(), key.as_ref())
    }

    /// Watches one key.
    pub fn watch(&self, key: impl AsRef<[u8]>) -> WatchBuilder<Entry> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(path_of(key.as_ref())))
    }

    /// Watches every key that starts with `prefix`.
    pub fn watch_prefix(&self, prefix: impl AsRef<[u8]>) -> WatchBuilder<Entry> {
        WatchBuilder::new(self.client.clone(), ApiCall::get("/v1/kv").query("prefix", prefix.as_ref()))
    }
}

/// Returns the URL path of a key, using `?key=` if the key cannot be expressed as a path.
pub(crate) fn path_of(key: &[u8]) -> String {
    key_path(key).unwrap_or_else(|| ApiCall::get("/v1/kv").query("key", key).path)
}

/// A put request. It is sent when awaited.
#[derive(Debug)]
#[must_use = "a put is sent when it is awaited"]
pub struct Put {
    client: Coracle,
    call: ApiCall,
    value: Value,
    fences: Vec<Fence>,
}

impl Put {
    /// Stores a comment with the versions that this write creates under a versioned prefix.
    pub fn comment(mut self, comment: &str) -> Self {
        self.call = self.call.comment(comment);
        self
    }

    /// Requires that the key was last changed at `revision`. Otherwise the request fails with `revision_mismatch`.
    pub fn if_match(mut self, revision: u64) -> Self {
        self.call = self.call.header("if-match", format!("\"{revision}\""));
        self
    }

    /// Requires that the key does not exist. Otherwise the request fails with `revision_mismatch`.
    pub fn if_absent(mut self) -> Self {
        self.call = self.call.header("if-none-match", "*");
        self
    }

    /// Requires that the claim is still held. Otherwise the request fails with `fence_stale`. Can be called repeatedly.
    pub fn fence(mut self, fence: Fence) -> Self {
        self.fences.push(fence);
        self
    }

    /// Attaches the key to `session`.
    pub fn session(self, session: &Session) -> Self {
        self.session_id(session.id())
    }

    /// Like [`Self::session`], with a session ID.
    pub fn session_id(mut self, session: SessionId) -> Self {
        self.call = self.call.query("session", session.to_string());
        self
    }

    /// Attaches the key to a private session, which expires after `ttl` unless it is renewed.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.call = self.call.query("ttl", Span::from(ttl).to_string());
        self
    }

    /// Deletes the key after `time`, from a second to 100 years. Unlike [`Self::ttl`], this needs no renewals.
    pub fn expires_in(mut self, time: Duration) -> Self {
        self.call = self.call.query("expires_in", Span::from(time).to_string());
        self
    }

    /// Deletes the key at `time`, which must be in the future.
    pub fn expires_at(mut self, time: Instant) -> Self {
        self.call = self.call.query("expires_at", time.to_string());
        self
    }

    /// Keeps the key's current deadline or session. Otherwise a put replaces them.
    ///
    /// A key that has just expired would become permanent. To prevent that, add [`Self::expires_in`] or
    /// [`Self::expires_at`], which then apply only if there is nothing to keep.
    pub fn keep_expiry(self) -> Self {
        // Older servers know only this name for it.
        self.keep_session()
    }

    /// Keeps the key attached to its current session.
    pub fn keep_session(mut self) -> Self {
        self.call = self.call.flag("keep_session", true);
        self
    }

    /// Includes the previous entry in the response.
    pub fn return_previous(mut self) -> Self {
        self.call = self.call.query("return", "previous");
        self
    }

    pub fn content_type(mut self, content_type: impl Into<String>) -> Self {
        self.value.content_type = content_type.into();
        self
    }
}

impl IntoFuture for Put {
    type Output = Result<PutResult, Error>;
    type IntoFuture = RequestFuture<PutResult>;

    fn into_future(self) -> Self::IntoFuture {
        let Put { client, call, value, fences } = self;
        let call = call.fences(&fences).body(value.bytes, &value.content_type);
        Box::pin(async move { client.request_json(call).await })
    }
}

/// A get request. It is sent when awaited.
#[derive(Debug)]
#[must_use = "a get is sent when it is awaited"]
pub struct Get {
    client: Coracle,
    call: ApiCall,
    key: Key,
}

impl Get {
    /// Reads the key as of `revision`. Fails with `compacted` if that revision is no longer retained.
    pub fn revision(mut self, revision: u64) -> Self {
        self.call = self.call.query("revision", revision.to_string());
        self
    }

    /// Reads a state no older than `revision`, whichever node responds.
    pub fn min_revision(mut self, revision: u64) -> Self {
        self.call = self.call.query("min_revision", revision.to_string());
        self
    }

    /// Reads from the responding node without contacting the leader. The result may be out of date.
    pub fn stale(mut self) -> Self {
        self.call = self.call.query("consistency", "stale");
        self
    }

    /// Sends the request, and returns the entry with its deadline.
    ///
    /// # Errors
    /// Fails if the request fails. A missing key is not an error.
    pub async fn info(self) -> Result<Option<ListedEntry>, Error> {
        let Get { client, call, key } = self;
        let response = match client.send(call).await {
            Ok(response) => response,
            Err(error) if error.error_code() == Some(ErrorCode::KeyNotFound) => return Ok(None),
            Err(error) => return Err(error),
        };

        let number = |name: &str| {
            response
                .number_header(name)
                .ok_or_else(|| Error::Protocol(format!("missing or non-numeric header={name}")))
        };
        // A proxy may remove or change the ETag.
        let mod_revision = number("coracle-mod-revision").or_else(|_| number("etag"))?;
        let create_revision = number("coracle-create-revision")?;
        let version = number("coracle-version")?;
        let session = response.text_header("coracle-session").and_then(|text| text.parse().ok());
        let content_type =
            response.text_header("content-type").unwrap_or(coracle_api::OCTET_STREAM).to_owned();
        let expires_at = response.text_header("coracle-expires-at").and_then(|text| text.parse().ok());

        let value = Some(Value::new(response.body, content_type));
        let mut entry =
            ListedEntry::from(Entry { key, value, create_revision, mod_revision, version, session });
        entry.expires_at = expires_at;
        Ok(Some(entry))
    }
}

impl IntoFuture for Get {
    type Output = Result<Option<Entry>, Error>;
    type IntoFuture = RequestFuture<Option<Entry>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(self.info().await?.map(Entry::from)) })
    }
}

/// A request to delete a key. It is sent when awaited.
#[derive(Debug)]
#[must_use = "a delete is sent when it is awaited"]
pub struct Delete {
    client: Coracle,
    call: ApiCall,
    fences: Vec<Fence>,
}

impl Delete {
    /// Stores a comment with the versions that this write creates under a versioned prefix.
    pub fn comment(mut self, comment: &str) -> Self {
        self.call = self.call.comment(comment);
        self
    }

    /// Requires that the key was last changed at `revision`. Otherwise the request fails with `revision_mismatch`.
    pub fn if_match(mut self, revision: u64) -> Self {
        self.call = self.call.header("if-match", format!("\"{revision}\""));
        self
    }

    /// Requires that the claim is still held. Otherwise the request fails with `fence_stale`. Can be called repeatedly.
    pub fn fence(mut self, fence: Fence) -> Self {
        self.fences.push(fence);
        self
    }

    /// Includes the previous entry in the response.
    pub fn return_previous(mut self) -> Self {
        self.call = self.call.query("return", "previous");
        self
    }
}

/// A request to delete a range of keys. It is sent when awaited.
#[derive(Debug)]
#[must_use = "a delete is sent when it is awaited"]
pub struct DeleteRange {
    client: Coracle,
    call: ApiCall,
    fences: Vec<Fence>,
}

impl DeleteRange {
    /// Stores a comment with the versions that this write creates under a versioned prefix.
    pub fn comment(mut self, comment: &str) -> Self {
        self.call = self.call.comment(comment);
        self
    }

    /// Requires that the claim is still held. Otherwise the request fails with `fence_stale`. Can be called repeatedly.
    pub fn fence(mut self, fence: Fence) -> Self {
        self.fences.push(fence);
        self
    }
}

impl IntoFuture for Delete {
    type Output = Result<Deleted, Error>;
    type IntoFuture = RequestFuture<Deleted>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.client.request_json(self.call.fences(&self.fences)).await })
    }
}

impl IntoFuture for DeleteRange {
    type Output = Result<Deleted, Error>;
    type IntoFuture = RequestFuture<Deleted>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.client.request_json(self.call.fences(&self.fences)).await })
    }
}
