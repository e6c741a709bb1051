//! Provides a minimal HTTP client that can saturate a release build and open thousands of connections.

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::node::Node;

/// Number of concurrent requests in [`repeat`].
const CLIENTS: u32 = 32;

pub struct Connection(BufReader<TcpStream>);

impl Connection {
    /// Sends a request such as `GET /v1/kv/a` without waiting for the response.
    pub async fn open_with_request(node: &Node, request: &str) -> Result<Self> {
        let mut connection = Self::open(node).await?;
        connection.send(request, "").await?;
        Ok(connection)
    }

    async fn open(node: &Node) -> Result<Self> {
        Ok(Self(BufReader::with_capacity(1024, TcpStream::connect(node.address()).await?)))
    }

    async fn send(&mut self, request: &str, body: &str) -> Result<()> {
        let text =
            format!("{request} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        Ok(self.0.write_all(text.as_bytes()).await?)
    }

    async fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        ensure!(self.0.read_line(&mut line).await? > 0, "the node has closed the connection");
        Ok(line)
    }

    /// Reads a successful response that has a `Content-Length`.
    pub async fn read_response(&mut self) -> Result<()> {
        let (mut line, mut length) = (self.line().await?, 0);
        ensure!(line.starts_with("HTTP/1.1 2"), "{line}");
        while line != "\r\n" {
            line = self.line().await?;
            length = line.strip_prefix("content-length: ").map_or(Ok(length), |it| it.trim().parse())?;
        }
        self.0.read_exact(&mut vec![0; length]).await?;
        Ok(())
    }

    /// Reads a stream up to its next frame of this type.
    pub async fn frame(&mut self, kind: &str) -> Result<()> {
        let beginning = format!("{{\"type\":\"{kind}\"");
        while !self.line().await?.starts_with(&beginning) {}
        Ok(())
    }
}

/// Sends `count` requests from concurrent clients. `request` builds each one from its number.
pub async fn repeat(node: &Node, count: u32, request: impl Fn(u32) -> String, body: &str) -> Result<()> {
    let client = async |first| {
        let mut connection = Connection::open(node).await?;
        for number in (first..count).step_by(CLIENTS as usize) {
            connection.send(&request(number), body).await?;
            connection.read_response().await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..CLIENTS).map(client)).await.map(drop)
}
