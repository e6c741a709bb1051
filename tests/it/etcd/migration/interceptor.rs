//! Provides a forwarder that interferes with one selected request.

use std::io;
use std::sync::{Arc, Mutex};

use coracle_tests::http::TestRequest;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub enum Mishap {
    /// Closes the connection instead of responding.
    LostAnswer,
    /// Another client sends this request first.
    Overtaken(Box<TestRequest>),
}

pub struct Tap {
    pub url: String,
    /// The number of requests to let through, and what to do with the next one.
    ahead: Arc<Mutex<(usize, Option<Mishap>)>>,
}

impl Tap {
    /// Forwards to `HOST:PORT` until the test ends. Only POST requests to `path` are counted.
    pub async fn to(target: String, path: &str, passing: usize, injected_fault: Mishap) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let ahead = Arc::new(Mutex::new((passing, Some(injected_fault))));
        let shared = ahead.clone();
        let line = format!("POST {path} ");
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                tokio::spawn(forward(near, target.clone(), line.clone(), shared.clone()));
            }
        });
        Self { url, ahead }
    }

    pub fn has_struck(&self) -> bool {
        self.ahead.lock().unwrap().1.is_none()
    }
}

async fn forward(
    mut near: TcpStream,
    target: String,
    line: String,
    ahead: Arc<Mutex<(usize, Option<Mishap>)>>,
) -> io::Result<()> {
    let mut far = TcpStream::connect(target).await?;
    let mut request_buffer = vec![0; 1 << 16];
    let mut answered = vec![0; 1 << 16];
    let mut is_lost = false;
    let strike = || match &mut *ahead.lock().unwrap() {
        (0, injected_fault) => injected_fault.take(),
        (passing, _) => {
            *passing -= 1;
            None
        }
    };
    loop {
        tokio::select! {
            read = near.read(&mut request_buffer) => {
                let piece = &request_buffer[..read?];
                match piece.starts_with(line.as_bytes()).then(strike).flatten() {
                    Some(Mishap::LostAnswer) => is_lost = true,
                    Some(Mishap::Overtaken(call)) => assert!(call.send().await.unwrap().status < 300),
                    None if piece.is_empty() => return Ok(()),
                    None => {}
                }
                far.write_all(piece).await?;
            }
            read = far.read(&mut answered) => match read? {
                bytes if bytes == 0 || is_lost => return Ok(()),
                bytes => near.write_all(&answered[..bytes]).await?,
            },
        }
    }
}
