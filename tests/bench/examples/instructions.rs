//! Sends sequential requests to a new node so that `tests/bench/instructions/run` can count its instructions:
//! `instructions put 1000 valgrind --tool=callgrind target/release/coracle`.
//!
//! It uses one connection, and one thread apart from the log and checkpoint threads. The count covers parsing, routing,
//! the log, applying and responding.

#![allow(clippy::disallowed_methods, reason = "it ends with its work")]

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::process::{Child, Command};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

/// The requests of the n-th operation.
type Requests = fn(usize) -> Vec<String>;

/// The operations that can be measured, by name.
const PATHS: &[(&str, Requests)] = &[
    ("get", |n| vec![request("GET", &format!("/v1/kv/{}", key(n)), "")]),
    ("stale get", |n| vec![request("GET", &format!("/v1/kv/{}?consistency=stale", key(n)), "")]),
    ("put", |n| vec![request("PUT", &format!("/v1/kv/{}", key(n)), &"x".repeat(256))]),
    ("lock + release", |n| {
        let lock = format!("/v1/locks/{}", key(n));
        vec![
            request("POST", &format!("{lock}/acquire?session={SESSION}"), ""),
            request("POST", &format!("{lock}/release?session={SESSION}"), ""),
        ]
    }),
    ("renew", |_| vec![request("POST", &format!("/v1/sessions/{SESSION}/renew"), "")]),
    ("send + receive + ack", |n| {
        vec![
            request("POST", "/v1/queues/mail/messages", &format!("message {n:06}")),
            request("POST", "/v1/queues/mail/receive", ""),
            request("POST", &format!("/v1/queues/mail/ack?receipt={RECEIPT}"), ""),
        ]
    }),
    ("publish", |n| vec![request("POST", "/v1/topics/news/messages", &format!("message {n:06}"))]),
    ("pick", |_| vec![request("GET", "/v1/services/web/pick", "")]),
];

const SESSION: &str = "{session}";
const RECEIPT: &str = "{receipt}";

fn key(n: usize) -> String {
    format!("key-{:03}", n % 100)
}

fn request(method: &str, path: &str, body: &str) -> String {
    format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

fn main() {
    let mut arguments = std::env::args().skip(1);
    let (wanted, count) = (arguments.next().unwrap_or_default(), arguments.next().unwrap_or_default());
    let found = PATHS.iter().find(|(name, _)| *name == wanted).zip(count.parse().ok());
    let (Some(((_, requests), count)), Some(program)) = (found, arguments.next()) else {
        let known: Vec<_> = PATHS.iter().map(|(name, _)| format!("'{name}'")).collect();
        eprintln!("usage: instructions PATH COUNT PROGRAM...; the paths are {}", known.join(", "));
        std::process::exit(2);
    };
    let data = tempfile::tempdir().expect("a directory");
    // Valgrind takes seconds to start. On 127.0.0.1, another program could take the free port meanwhile.
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let own_address = Ipv4Addr::new(127, 128 | high, middle, low);
    let address = TcpListener::bind((own_address, 0)).and_then(|free| free.local_addr()).expect("a port");
    let mut command = Command::new(program);
    command.args(arguments).args([
        "serve",
        "--threads=1",
        "--peer-listen=127.0.0.1:0",
        "--request-timeout=1m",
    ]);
    command.arg(format!("--listen={address}")).arg("--data").arg(data.path());
    let mut node = Node(command.spawn().expect("the node starts"));
    while node.0.try_wait().expect("a child").is_none() {
        match TcpStream::connect(address) {
            Ok(stream) => return work(Client(stream, vec![0; 4096]), *requests, count),
            Err(_) => std::thread::sleep(Duration::from_millis(50)),
        }
    }
    panic!("the node ended before it served");
}

/// A node that is stopped gracefully when dropped. Only then is its instruction count reported.
struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None))
            && kill_process(Pid::from_child(&self.0), Signal::TERM).is_ok()
        {
            let _ = self.0.wait();
        }
    }
}

fn work(mut client: Client, requests: Requests, count: usize) {
    let session = member(&client.ask(&request("POST", "/v1/sessions?ttl=1h", "")), "id");
    let instance = request("PUT", "/v1/services/web/instances/a", r#"{"address":"10.0.0.1","port":80}"#);
    client.ask(&instance);
    for n in 0..100 {
        client.ask(&request("PUT", &format!("/v1/kv/{}", key(n)), &"x".repeat(256)));
    }
    for n in 0..count {
        let mut before = String::new();
        for request in requests(n) {
            let request = request.replace(SESSION, &session);
            before = client.ask(&request.replace(RECEIPT, &member(&before, "receipt")));
        }
    }
}

/// The first string field called `name` in a response.
fn member(answer: &str, name: &str) -> String {
    let value = answer.split(&format!("\"{name}\":\"")).nth(1).and_then(|rest| rest.split('"').next());
    value.unwrap_or_default().to_owned()
}

/// A minimal HTTP connection that trusts the server's responses.
struct Client(TcpStream, Vec<u8>);

impl Client {
    fn ask(&mut self, request: &str) -> String {
        let Self(stream, buffer) = self;
        stream.write_all(request.as_bytes()).expect("written");
        let mut read = 0;
        loop {
            read += stream.read(&mut buffer[read..]).expect("an answer");
            let text = String::from_utf8_lossy(&buffer[..read]);
            let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            if body.len() >= length.unwrap_or(0) {
                assert!(head.starts_with("HTTP/1.1 20"), "{request}\n{text}");
                return text.into_owned();
            }
        }
    }
}
