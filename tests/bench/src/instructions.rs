//! Sends sequential requests to a new node, so that `tests/bench/instructions/run` can count its instructions.
//!
//! It uses one connection, and one thread apart from the log and checkpoint threads. The count covers parsing, routing,
//! the log, applying and responding. A change to the requests makes the recorded counts incomparable.

use std::net::{Ipv4Addr, TcpListener};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use rustix::process::{Pid, Signal, kill_process};

use crate::plain_http::Connection;

#[derive(Args)]
pub struct Instructions {
    /// The operation to repeat. Without it, the operations are listed
    #[arg(requires = "command")]
    operation: Option<String>,
    /// Number of repetitions
    #[arg(long, default_value_t = 1000)]
    count: usize,
    /// Keep the node running until this many milliseconds after the first request. The time taken is printed
    #[arg(long, default_value_t = 0)]
    min_millis: u64,
    /// The command that runs Coracle, such as `valgrind --tool=callgrind target/release/coracle`
    #[arg(last = true)]
    command: Vec<String>,
}

/// Returns the requests of the n-th repetition, each as its method and target, and its body.
type Requests = fn(usize) -> Vec<(String, String)>;

const OPERATIONS: &[(&str, Requests)] = &[
    ("get", |n| vec![without_body(&format!("GET /v1/kv/{}", key(n)))]),
    ("stale get", |n| vec![without_body(&format!("GET /v1/kv/{}?consistency=stale", key(n)))]),
    ("put", |n| vec![put(n)]),
    ("lock + release", |n| {
        let call = |verb| without_body(&format!("POST /v1/locks/{}/{verb}?session={SESSION}", key(n)));
        vec![call("acquire"), call("release")]
    }),
    ("renew", |_| vec![without_body(&format!("POST /v1/sessions/{SESSION}/renew"))]),
    ("send + receive + ack", |n| {
        vec![
            message("/v1/queues/mail", n),
            without_body("POST /v1/queues/mail/receive"),
            without_body(&format!("POST /v1/queues/mail/ack?receipt={RECEIPT}")),
        ]
    }),
    ("publish", |n| vec![message("/v1/topics/news", n)]),
    ("pick", |_| vec![without_body("GET /v1/services/web/pick")]),
];

/// Stands for the ID of the session that is opened first.
const SESSION: &str = "{session}";
/// Stands for the receipt in the previous response.
const RECEIPT: &str = "{receipt}";
const KEYS: usize = 100;

fn key(n: usize) -> String {
    format!("key-{:03}", n % KEYS)
}

fn without_body(request: &str) -> (String, String) {
    (request.to_owned(), String::new())
}

fn put(n: usize) -> (String, String) {
    (format!("PUT /v1/kv/{}", key(n)), "x".repeat(256))
}

fn message(destination: &str, n: usize) -> (String, String) {
    (format!("POST {destination}/messages"), format!("message {n:06}"))
}

pub async fn run(options: Instructions) -> Result<()> {
    let Some(wanted) = options.operation else {
        for (name, _) in OPERATIONS {
            println!("{name}");
        }
        return Ok(());
    };
    let Some((_, requests)) = OPERATIONS.iter().find(|(name, _)| *name == wanted) else {
        bail!("unknown operation; `coracle-bench instructions` lists them operation={wanted}");
    };

    let (program, arguments) = options.command.split_first().context("no command")?;
    let data = tempfile::tempdir()?;
    // Valgrind takes seconds to start. On 127.0.0.1, another program could take the free port meanwhile.
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let own_address = Ipv4Addr::new(127, 128 | high, middle, low);
    let address = TcpListener::bind((own_address, 0))?.local_addr()?.to_string();

    let mut command = Command::new(program);
    command.args(arguments);
    command.args(["serve", "--threads=1", "--peer-listen=127.0.0.1:0", "--request-timeout=1m"]);
    // The only checkpoint is the one at shutdown, also on a slow machine.
    command.arg("--checkpoint-interval=1h");
    command.arg(format!("--listen={address}")).arg("--data").arg(data.path());
    let mut node = Node(command.spawn().with_context(|| format!("start {program}"))?);

    while node.0.try_wait()?.is_none() {
        if let Ok(connection) = Connection::open(&address).await {
            let began = Instant::now();
            send_all(connection, *requests, options.count).await?;

            tokio::time::sleep_until((began + Duration::from_millis(options.min_millis)).into()).await;
            println!("{}", began.elapsed().as_millis());
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    bail!("the node exited before it served")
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

async fn send_all(mut connection: Connection, requests: Requests, count: usize) -> Result<()> {
    let session = string_field(&connection.call("POST /v1/sessions?ttl=1h", "").await?, "id");
    connection.call("PUT /v1/services/web/instances/a", r#"{"address":"10.0.0.1","port":80}"#).await?;
    let mut previous = String::new();
    for (request, body) in (0..KEYS).map(put).chain((0..count).flat_map(requests)) {
        let request =
            request.replace(SESSION, &session).replace(RECEIPT, &string_field(&previous, "receipt"));
        previous = connection.call(&request, &body).await?;
    }
    Ok(())
}

/// Returns the first string field called `name` in a response, or else an empty string.
fn string_field(response: &str, name: &str) -> String {
    let value = response.split(&format!("\"{name}\":\"")).nth(1).and_then(|rest| rest.split('"').next());
    value.unwrap_or_default().to_owned()
}
