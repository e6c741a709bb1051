//! The calls of the queue workloads.

use anyhow::{Context, Result, ensure};

use super::{Client, QUEUE, post, succeeded, text_member, text_members};
use crate::http1::Request;
use crate::workload::{BATCH, Workload, fill_value};

impl Client {
    pub(super) async fn configure_queue(&mut self, body: &[u8]) -> Result<()> {
        let path = format_args!("/v1/queues/{}", self.queue);
        let request = Request { method: "PUT", path, headers: format_args!(""), body };
        succeeded(&self.connection.call(request).await?, "PUT", path).map(drop)
    }

    pub(super) async fn send(&mut self) -> Result<()> {
        fill_value(&mut self.value, QUEUE, self.shape.value_bytes);
        let group = match self.workload {
            Workload::QueueGroups | Workload::QueueFair => format!("?group={}", self.choice.choose()),
            _ => String::new(),
        };
        let path = format_args!("/v1/queues/{}/messages{group}", self.queue);
        let request = Request { method: "POST", path, headers: format_args!(""), body: &self.value };
        succeeded(&self.connection.call(request).await?, "POST", path).map(drop)
    }

    pub(super) async fn send_batch(&mut self) -> Result<()> {
        let mut items = Vec::with_capacity(BATCH);
        for _ in 0..BATCH {
            fill_value(&mut self.value, QUEUE, self.shape.value_bytes);
            items.push(format!(r#"{{"value":"{}"}}"#, std::str::from_utf8(&self.value)?));
        }
        let body = format!(r#"{{"items":[{}]}}"#, items.join(","));
        let path = format_args!("/v1/queues/{}/messages?batch=true", self.queue);
        post(&mut self.connection, path, body.as_bytes()).await.map(drop)
    }

    /// Receives `count` messages. This can take several calls, because other clients also receive from the queue.
    pub(super) async fn receive(&mut self, count: usize) -> Result<()> {
        self.receipts.clear();
        while self.receipts.len() < count {
            let max = count - self.receipts.len();
            let path = format_args!("/v1/queues/{}/receive?wait=10s&max={max}", self.queue);
            let body = post(&mut self.connection, path, b"").await?;
            let before = self.receipts.len();
            self.receipts.extend(text_members(body, "receipt").map(str::to_owned));
            ensure!(self.receipts.len() > before, "receive returned no message");
        }
        Ok(())
    }

    /// Receives the next message and acknowledges the previous one in the same call, as a worker would.
    pub(super) async fn receive_next(&mut self) -> Result<()> {
        let acks = self.receipts.first().map_or_default(|receipt| format!("&acks={receipt}"));
        let path = format_args!("/v1/queues/{}/receive?wait=10s&max=1{acks}", self.queue);
        let body = post(&mut self.connection, path, b"").await?;
        let refused = b"\"ok\":false";
        ensure!(!body.windows(refused.len()).any(|text| text == refused), "an ack was rejected");
        // The items precede the ack results.
        let items = body.windows(8).position(|text| text == b"\"acks\":[").map_or(body, |acks| &body[..acks]);
        let receipt = text_member(items, "receipt").context("receive returned no message")?.to_owned();
        self.receipts = vec![receipt];
        Ok(())
    }

    /// Removes messages left by an earlier measurement.
    pub(super) async fn empty_queue(&mut self) -> Result<()> {
        let path = format_args!("/v1/queues/{}", self.queue);
        let request = Request { method: "DELETE", path, headers: format_args!(""), body: b"" };
        let response = self.connection.call(request).await?;
        if response.status == 404 {
            return Ok(());
        }
        succeeded(&response, "DELETE", path).map(drop)
    }

    pub(super) async fn acknowledge(&mut self) -> Result<()> {
        if let [receipt] = &self.receipts[..] {
            let path = format_args!("/v1/queues/{}/ack?receipt={receipt}", self.queue);
            return post(&mut self.connection, path, b"").await.map(drop);
        }
        let body = serde_json::to_vec(&serde_json::json!({ "receipts": self.receipts }))?;
        let path = format_args!("/v1/queues/{}/ack", self.queue);
        post(&mut self.connection, path, &body).await.map(drop)
    }
}
