//! A builder for transactions.

use std::future::IntoFuture;
use std::time::Duration;

use coracle_api::{
    Compare, Condition, Holding, Key, Operation, Outgoing, SessionId, Txn, TxnResult, TxnSpec, TxnStep, Value,
};
use reqwest::Method;

use crate::call::ApiCall;
use crate::kv::RequestFuture;
use crate::{Coracle, Error, Fence};

/// A transaction that is sent when awaited. Operations are added to the `then` branch until [`TxnBuilder::otherwise`]
/// is called.
#[derive(Debug)]
#[must_use = "a transaction is sent when it is awaited"]
pub struct TxnBuilder {
    client: Coracle,
    txn: TxnSpec,
    fences: Vec<Fence>,
    otherwise: bool,
    comment: String,
}

impl TxnBuilder {
    pub(crate) fn new(client: Coracle) -> Self {
        Self { client, txn: TxnSpec::default(), fences: Vec::new(), otherwise: false, comment: String::new() }
    }

    /// Replaces all comparisons and operations added so far with those of `txn`.
    pub fn whole(self, txn: Txn) -> Self {
        self.whole_spec(txn.into())
    }

    /// Like [`Self::whole`], for a transaction whose puts can have deadlines.
    pub fn whole_spec(mut self, txn: TxnSpec) -> Self {
        self.txn = txn;
        self
    }

    /// Adds a comparison. The `then` branch runs only if all comparisons are true.
    #[doc(alias("if", "compare"))]
    pub fn when(mut self, compare: Compare) -> Self {
        self.txn.compares.push(compare);
        self
    }

    /// Requires that the key was last changed at `revision`, or with 0 that it does not exist.
    pub fn when_revision(self, key: impl AsRef<[u8]>, revision: u64) -> Self {
        self.when(Compare::Key { key: key.as_ref().into(), condition: Condition::ModRevision(revision) })
    }

    /// Requires that the key exists, or that it does not.
    pub fn when_exists(self, key: impl AsRef<[u8]>, exists: bool) -> Self {
        self.when(Compare::Key { key: key.as_ref().into(), condition: Condition::Exists(exists) })
    }

    /// Requires that the key has this value.
    pub fn when_value(self, key: impl AsRef<[u8]>, value: impl Into<Value>) -> Self {
        let condition = Condition::Value(value.into().bytes);
        self.when(Compare::Key { key: key.as_ref().into(), condition })
    }

    /// Requires that the claim is still held.
    pub fn when_held(self, fence: &Fence) -> Self {
        self.when(Compare::Held { claim: fence.claim(), token: fence.token() })
    }

    /// Adds the following operations to the `else` branch, which runs if a comparison is false.
    #[doc(alias = "else")]
    pub fn otherwise(mut self) -> Self {
        self.otherwise = true;
        self
    }

    pub fn get(self, key: impl AsRef<[u8]>) -> Self {
        self.operation(Operation::Get { key: key.as_ref().into() })
    }

    pub fn put(self, key: impl AsRef<[u8]>, value: impl Into<Value>) -> Self {
        let key = Key::from(key.as_ref());
        let value = value.into();
        self.operation(Operation::Put { key, value, session: None, keep_session: false })
    }

    /// Puts a key and attaches it to `session`.
    pub fn put_with_session(
        self,
        key: impl AsRef<[u8]>,
        value: impl Into<Value>,
        session: SessionId,
    ) -> Self {
        let key = Key::from(key.as_ref());
        let value = value.into();
        self.operation(Operation::Put { key, value, session: Some(session), keep_session: false })
    }

    /// Puts a key that is deleted after `time`, from a second to 100 years.
    pub fn put_expiring(self, key: impl AsRef<[u8]>, value: impl Into<Value>, time: Duration) -> Self {
        let key = Key::from(key.as_ref());
        let value = value.into();
        let mut step = TxnStep::from(Operation::Put { key, value, session: None, keep_session: false });
        step.expires_in = Some(time.into());
        self.step(step)
    }

    pub fn delete(self, key: impl AsRef<[u8]>) -> Self {
        self.operation(Operation::Delete { key: key.as_ref().into() })
    }

    pub fn delete_prefix(self, prefix: impl AsRef<[u8]>) -> Self {
        self.operation(Operation::DeletePrefix { prefix: prefix.as_ref().into() })
    }

    /// Adds to a counter. The whole transaction fails if the result is out of range.
    pub fn add(self, counter: impl Into<String>, delta: i64) -> Self {
        self.operation(Operation::Add { counter: counter.into(), delta, min: None, max: None })
    }

    /// Releases a session's lock, permits or leadership, or its position in the wait queue.
    pub fn release(self, holding: Holding, session: SessionId) -> Self {
        self.operation(Operation::Release { holding, session, token: None })
    }

    /// Sends a message to a queue. Pass a value, or an [`Outgoing`] to set options.
    pub fn send(self, queue: impl Into<String>, message: impl Into<Outgoing>) -> Self {
        self.operation(Operation::Send { queue: queue.into(), message: message.into() })
    }

    /// Publishes a message to a topic.
    pub fn publish(self, topic: impl Into<String>, value: impl Into<Value>) -> Self {
        let topic = topic.into();
        let value = value.into();
        self.operation(Operation::Publish { topic, value, message_key: None, ttl: None })
    }

    /// Acknowledges a queue delivery atomically with the other operations. A stale receipt fails the whole transaction.
    pub fn ack(self, queue: impl Into<String>, receipt: impl Into<String>) -> Self {
        self.operation(Operation::Ack { queue: queue.into(), receipt: receipt.into() })
    }

    /// Like [`Self::ack`], for a delivery from a subscription to a topic or pattern.
    pub fn ack_subscription(
        self,
        topic: impl Into<String>,
        subscription: impl Into<String>,
        receipt: impl Into<String>,
    ) -> Self {
        let topic = topic.into();
        let subscription = subscription.into();
        let receipt = receipt.into();
        self.operation(Operation::AckSubscription { topic, subscription, receipt })
    }

    /// Adds any operation, such as [`Operation::WithHeaders`].
    pub fn operation(self, operation: Operation) -> Self {
        self.step(operation.into())
    }

    /// Adds any operation with its options, such as [`TxnStep::expires_at`].
    pub fn step(mut self, step: TxnStep) -> Self {
        if self.otherwise {
            self.txn.otherwise.push(step);
        } else {
            self.txn.then.push(step);
        }
        self
    }

    /// Stores a comment with the versions that the transaction creates under a versioned prefix.
    pub fn comment(mut self, comment: &str) -> Self {
        comment.clone_into(&mut self.comment);
        self
    }

    /// Fails the whole transaction with `fence_stale` unless the claim is still held.
    pub fn fence(mut self, fence: Fence) -> Self {
        self.fences.push(fence);
        self
    }
}

impl IntoFuture for TxnBuilder {
    type Output = Result<TxnResult, Error>;
    type IntoFuture = RequestFuture<TxnResult>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let call = ApiCall::write(Method::POST, "/v1/txn").comment(&self.comment).fences(&self.fences);
            self.client.request_json(call.json(&self.txn)?).await
        })
    }
}
