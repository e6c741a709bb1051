//! Offers several times the peak throughput from clients that do not back off, and measures the effect on session
//! renewals and lock releases.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use hdrhistogram::Histogram;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};

use crate::http1::{Connection, Request};
use crate::load::LATENCY_US_MAX;
use crate::processes::{Reading, ToF64, Watched};
use crate::table::grouped;
use crate::tail::{cells, peak};
use crate::workload::{KeyChoice, Shape, fill_value, key_name};
use crate::{ProgramOptions, Sizes};

#[derive(Args)]
pub struct Overload {
    /// Length of the overload, in seconds
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Offered put rate, as a multiple of the measured peak
    #[arg(long, default_value_t = 10.0)]
    times: f64,
    /// Total number of connections for the puts
    #[arg(long, default_value_t = 2000)]
    connections: usize,
    /// Sessions that renew, and release and take a lock, ten times a second, each on a connection of its own
    #[arg(long, default_value_t = 20)]
    sessions: usize,
    /// Nice value of the load generator during the overload
    #[arg(long, default_value_t = 0)]
    nice: i32,
    #[command(flatten)]
    sizes: Sizes,
    #[command(flatten)]
    programs: ProgramOptions,
}

/// The client counts used to find the peak. More clients add latency but little throughput.
const PEAK_CLIENTS: [usize; 2] = [64, 512];
const WARMUP: Duration = Duration::from_secs(2);
/// How often to check for due puts.
const TURN: Duration = Duration::from_millis(1);
/// The pause between a session's requests.
const PAUSE: Duration = Duration::from_millis(100);

/// The responses to one kind of request.
#[derive(Default)]
struct ResponseStats {
    /// Time from the request to its answer, by status.
    by_status: BTreeMap<u16, Histogram<u64>>,
    /// The number of temporary rejections without `Retry-After`.
    without_retry_after: u64,
    lost: u64,
}

#[derive(Default)]
struct OverloadState {
    measuring: Cell<bool>,
    ended: Cell<bool>,
    /// Connections that wait for a put to be due, the one that waits longest first.
    free: RefCell<VecDeque<Rc<Notify>>>,
    /// Puts that were due when no connection was free.
    unsent: Cell<u64>,
    puts: RefCell<ResponseStats>,
    renewals: RefCell<ResponseStats>,
    releases: RefCell<ResponseStats>,
}

pub async fn run(options: Overload) -> Result<()> {
    ensure!(options.times.is_finite() && options.times > 0.0, "the multiple must be positive");
    let program = options.programs.program(crate::ServiceName::Coracle, &[])?;
    let directory = options.programs.directory()?;
    let cluster = program.start(options.programs.nodes, directory.path()).await?;
    let hosts = cluster.hosts();
    let watched = Watched { servers: cluster.pids(), ..Watched::default() };
    let shape = Shape {
        clients: options.connections,
        keys: options.sizes.keys,
        value_bytes: options.sizes.value_size,
        sessions: 1,
    };
    let mut highest = 0.0_f64;
    for clients in PEAK_CLIENTS {
        let peak = peak(&hosts, clients, shape).await?;
        println!("closed loop, {clients} clients: {}/s", grouped(peak));
        highest = highest.max(peak);
    }
    println!("peak memory of the nodes so far {:?} MiB", watched.peak_rss_mib()?);
    if options.nice != 0 {
        rustix::process::setpriority_process(None, options.nice).context("change this process's priority")?;
    }
    let shared_state = Rc::<OverloadState>::default();
    let mut tasks = JoinSet::new();
    for number in 0..options.connections {
        let connection = Connection::dial(&hosts[number % hosts.len()]).await?;
        tasks.spawn_local(put_when_due(connection, number, shape, shared_state.clone()));
    }
    for number in 0..options.sessions {
        let connection = Connection::dial(&hosts[number % hosts.len()]).await?;
        tasks.spawn_local(renew_and_release(connection, number, shared_state.clone()));
    }
    // Sessions and locks are there before the overload is.
    sleep(PAUSE * 5).await;
    let rate = highest * options.times;
    tasks.spawn_local(offer(rate, shared_state.clone()));

    sleep(WARMUP).await;
    let before = watched.read()?;
    let opened = Instant::now();
    shared_state.unsent.set(0);
    shared_state.measuring.set(true);
    sleep(Duration::from_secs(options.seconds)).await;
    shared_state.measuring.set(false);
    let after = watched.read()?;
    let window = opened.elapsed();
    shared_state.ended.set(true);
    while let Some(task) = tasks.join_next().await {
        task??;
        // Wake the idle connections for their last put.
        shared_state.free.borrow_mut().drain(..).for_each(|turn| turn.notify_one());
    }
    report(&shared_state, highest, window, [&before, &after], &watched)
}

fn report(
    shared_state: &OverloadState,
    peak: f64,
    window: Duration,
    edges: [&Reading; 2],
    watched: &Watched,
) -> Result<()> {
    let seconds = window.as_secs_f64();
    let puts = shared_state.puts.borrow();
    let sent = puts.count();
    let unsent = shared_state.unsent.get();
    println!(
        "offered {}/s: sent {}/s, the rest found no free connection",
        grouped((sent + unsent).to_f64() / seconds),
        grouped(sent.to_f64() / seconds)
    );
    let good = puts.good().to_f64() / seconds;
    println!("goodput {}/s: {:.0} % of the peak (target: at least 80 %)", grouped(good), 100.0 * good / peak);

    println!("\n| Response | Count | p50 | p99 | p99.9 | max |\n|---|---|---|---|---|---|");
    for (title, answers) in [
        ("put", &*puts),
        ("renewal", &shared_state.renewals.borrow()),
        ("release", &shared_state.releases.borrow()),
    ] {
        for (status, latencies) in &answers.by_status {
            println!("| {title}: {status} | {}", cells(latencies));
        }
        if answers.lost > 0 {
            println!("| {title}: connection lost | {} | | | | |", answers.lost);
        }
    }

    match puts.by_status.get(&503) {
        Some(refused) => println!(
            "\n503 after p99 {:.1} ms (target: at most 50 ms); {} of {} without Retry-After",
            refused.value_at_quantile(0.99).to_f64() / 1000.0,
            puts.without_retry_after,
            refused.len()
        ),
        None => println!("\nno request was rejected: raise --connections above the servers' request limit"),
    }

    let [before, after] = edges;
    let cores =
        |time: fn(&Reading) -> Duration| time(after).saturating_sub(time(before)).as_secs_f64() / seconds;
    println!(
        "cores used: servers {:.2}, this program {:.2}; idle {:.0} %; peak memory of the nodes {:?} MiB",
        cores(|reading| reading.servers),
        cores(|reading| reading.generator),
        after.machine.idle_since(&before.machine),
        watched.peak_rss_mib()?
    );
    Ok(())
}

/// Assigns due puts to idle connections. A put that finds no idle connection is only counted.
async fn offer(rate: f64, shared_state: Rc<OverloadState>) -> Result<()> {
    let began = Instant::now();
    let mut offered = 0.0;
    let mut turn = interval(TURN);
    while !shared_state.ended.get() {
        turn.tick().await;
        let mut free = shared_state.free.borrow_mut();
        let due = began.elapsed().as_secs_f64() * rate;
        while offered < due {
            offered += 1.0;
            match free.pop_front() {
                Some(connection) => connection.notify_one(),
                None => shared_state.unsent.set(shared_state.unsent.get() + 1),
            }
        }
    }
    Ok(())
}

async fn put_when_due(
    mut connection: Connection,
    number: usize,
    shape: Shape,
    shared_state: Rc<OverloadState>,
) -> Result<()> {
    let mut choice = KeyChoice::new(number, shape.keys);
    let mut key = String::new();
    let mut value = Vec::new();
    let turn = Rc::new(Notify::new());
    while !shared_state.ended.get() {
        shared_state.free.borrow_mut().push_back(turn.clone());
        turn.notified().await;
        key_name(&mut key, choice.choose());
        fill_value(&mut value, &key, shape.value_bytes);
        let path = format_args!("/v1/kv/{key}");
        let request = Request { method: "PUT", path, headers: format_args!(""), body: &value };
        ask(&mut connection, request, &shared_state, &shared_state.puts).await?;
    }
    Ok(())
}

/// Runs a session that repeatedly renews, releases its lock, and tries to acquire it again.
async fn renew_and_release(
    mut connection: Connection,
    number: usize,
    shared_state: Rc<OverloadState>,
) -> Result<()> {
    let answer = connection.call(post(format_args!("/v1/sessions?ttl=60s"))).await?;
    ensure!(answer.status == 201, "POST /v1/sessions returned status {}", answer.status);
    let session: serde_json::Value = serde_json::from_slice(answer.body)?;
    let session = session["id"].as_str().context("session response has no id")?.to_owned();

    let mut held = false;
    let others = RefCell::default();
    while !shared_state.ended.get() {
        ask(
            &mut connection,
            post(format_args!("/v1/sessions/{session}/renew")),
            &shared_state,
            &shared_state.renewals,
        )
        .await?;

        if held {
            let path = format_args!("/v1/locks/overload-{number}/release?session={session}");
            held =
                ask(&mut connection, post(path), &shared_state, &shared_state.releases).await? != Some(200);
        } else {
            let path = format_args!("/v1/locks/overload-{number}/acquire?session={session}");
            held = ask(&mut connection, post(path), &shared_state, &others).await? == Some(200);
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

const fn post(path: fmt::Arguments<'_>) -> Request<'_> {
    Request { method: "POST", path, headers: format_args!(""), body: b"" }
}

/// Sends one request and returns its status, or `None` if the connection was lost and has been reopened.
async fn ask(
    connection: &mut Connection,
    request: Request<'_>,
    shared_state: &OverloadState,
    answers: &RefCell<ResponseStats>,
) -> Result<Option<u16>> {
    let began = Instant::now();
    let Ok(response) = connection.call(request).await else {
        answers.borrow_mut().lost += 1;
        connection.redial().await?;
        return Ok(None);
    };
    let status = response.status;
    let silent = status == 503 && !response.has_header(b"retry-after");
    if shared_state.measuring.get() {
        answers.borrow_mut().take(status, silent, began.elapsed())?;
    }
    Ok(Some(status))
}

impl ResponseStats {
    fn take(&mut self, status: u16, silent: bool, took: Duration) -> Result<()> {
        let latencies = match self.by_status.entry(status) {
            std::collections::btree_map::Entry::Occupied(known) => known.into_mut(),
            std::collections::btree_map::Entry::Vacant(new) => {
                new.insert(Histogram::new_with_bounds(1, LATENCY_US_MAX, 3)?)
            }
        };
        latencies.saturating_record(u64::try_from(took.as_micros()).unwrap_or(LATENCY_US_MAX));
        self.without_retry_after += u64::from(silent);
        Ok(())
    }

    fn count(&self) -> u64 {
        self.lost + self.by_status.values().map(Histogram::len).sum::<u64>()
    }

    fn good(&self) -> u64 {
        self.by_status.range(200..300).map(|(_, latencies)| latencies.len()).sum()
    }
}
