//! Provides an HTTP client whose requests have the same headers on every machine and port, so that a node's instruction
//! counts and memory are comparable between runs. It is small enough to open thousands of connections.

use anyhow::{Context, Result, ensure};
use coracle_tests::node::Node;
use futures::future::try_join_all;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// Number of concurrent requests in [`repeat`].
const CLIENTS: u32 = 32;

pub struct Connection(BufReader<TcpStream>);

impl Connection {
    /// Sends a request such as `GET /v1/kv/a` without waiting for the response.
    pub async fn open_with_request(node: &Node, request: &str) -> Result<Self> {
        let mut connection = Self::open(&node.address()).await?;
        connection.send(request, "").await?;
        Ok(connection)
    }

    pub async fn open(address: &str) -> Result<Self> {
        Ok(Self(BufReader::with_capacity(1024, TcpStream::connect(address).await?)))
    }

    /// Sends a request, and returns the body of its successful response.
    pub async fn call(&mut self, request: &str, body: &str) -> Result<String> {
        self.send(request, body).await?;
        self.read_response().await.with_context(|| request.to_owned())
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

    /// Reads a successful response that has a `Content-Length`, and returns its body.
    pub async fn read_response(&mut self) -> Result<String> {
        let mut line = self.line().await?;
        let mut length = 0;
        ensure!(line.starts_with("HTTP/1.1 2"), "{line}");
        while line != "\r\n" {
            line = self.line().await?;
            length = line.strip_prefix("content-length: ").map_or(Ok(length), |it| it.trim().parse())?;
        }
        let mut body = vec![0; length];
        self.0.read_exact(&mut body).await?;
        Ok(String::from_utf8(body)?)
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
        let mut connection = Connection::open(&node.address()).await?;
        for number in (first..count).step_by(CLIENTS as usize) {
            connection.call(&request(number), body).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..CLIENTS).map(client)).await.map(drop)
}
