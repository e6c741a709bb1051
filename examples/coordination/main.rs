//! Simulates a plant whose workers register under one prefix, pass work on through topics, and report progress.
//!
//! The program has two roles: the console (default) and `work`, a worker. README.md describes the scenario.

mod console;
mod crew;
mod work;

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use coracle_client::Coracle;
use coracle_client::api::{SubscriptionSpec, TopicConfig};
use coracle_examples::{Cluster, check_arguments, flag};

use crate::console::Console;
use crate::crew::LockWorkers;

/// The prefix of all names that belong to the plant.
const PLANT: &str = "plant.";
const ORDERS: &str = "plant.orders";
const PARTS: &str = "plant.parts";
/// A table with one good per order, regardless of which worker made it and how often.
const GOODS: &str = "plant.goods";
/// A table of the current settings.
const SETTINGS: &str = "plant.settings";
/// A table of the setting that each worker uses.
const NOTES: &str = "plant.notes";
/// The prefix of the keys of the registered workers.
const PROGRAMS: &str = "plant.programs/";
/// The TTL is short so that the example does not wait long for a dead worker to expire. The part that remains when a
/// renewal is due still outlasts an election.
const TTL: Duration = Duration::from_secs(5);

#[tokio::main]
async fn main() -> ExitCode {
    let role = std::env::args().nth(1);
    let result = if role.as_deref() == Some("work") { work::run().await } else { drive().await };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("FAIL: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn drive() -> Result<()> {
    check_arguments(&[])?;
    let folder = tempfile::Builder::new().prefix("coordination-").tempdir()?.keep();
    let orders = if flag("--short") { 20 } else { 200 };
    let result = play(&folder, orders).await;
    match &result {
        Ok(()) => std::fs::remove_dir_all(&folder)?,
        Err(_) => eprintln!("kept for inspection: {}", folder.display()),
    }
    result
}

async fn play(folder: &Path, orders: usize) -> Result<()> {
    let started = Instant::now();
    let mut cluster = Cluster::start(folder, &[]).await?;
    println!("cluster   {}", cluster.urls());
    let client = cluster.client().await?;
    set_up_topics(&client).await?;
    let mut console = Console::open(&client);
    console.synced().await?;

    let mut crew = LockWorkers::new(&cluster.urls());
    for name in ["fetch-1", "fetch-2", "press-1", "press-2"] {
        crew.start(name)?;
    }
    console.until("all have come", |seen| seen.present.len() == 4).await?;
    println!("plant     {}", console.seen.present.iter().cloned().collect::<Vec<_>>().join(", "));
    console.order(orders / 2).await?;

    let in_hand = kill_a_busy_worker(&mut console, &mut crew).await?;
    crew.start("fetch-3")?;

    client.topic(SETTINGS).publish("5ms").key("pace").await?;
    console.order(orders - orders / 2).await?;
    let leader = cluster.leader().await;
    leader.kill9();
    println!("killed    the leader, {}", leader.name);
    console.until("all goods are there", |seen| seen.goods.len() == orders).await?;
    leader.restart().await;
    let living = ["fetch-2", "fetch-3", "press-1", "press-2"];
    console
        .until("all work by the new setting", |seen| living.iter().all(|name| seen.works_by(name, "5ms")))
        .await?;

    let made_by = console.seen.goods.get(&in_hand).context("the interrupted order is not among the goods")?;
    ensure!(!made_by.contains("fetch-1"), "{in_hand} was finished by the killed worker: {made_by}");
    println!("goods     {orders} of {orders}; {in_hand} was made by {made_by}");
    console.check(orders, &living).await?;
    crew.stop();
    println!("PASS      {:.1?}", started.elapsed());
    Ok(())
}

async fn set_up_topics(client: &Coracle) -> Result<()> {
    for (topic, name) in [(ORDERS, "fetch"), (PARTS, "press")] {
        let mut config = SubscriptionSpec::default();
        config.from = Some("first".to_owned());
        client.topic(topic).subscription(name).declare(&config).await?;
    }
    for table in [GOODS, SETTINGS, NOTES] {
        client
            .topic(table)
            .configure(&TopicConfig { max_per_key: Some(1), ..TopicConfig::default() })
            .await?;
    }
    client.topic(SETTINGS).publish("200ms").key("pace").await?;
    Ok(())
}

/// Kills `fetch-1` in the middle of an order, and returns that order.
async fn kill_a_busy_worker(console: &mut Console, crew: &mut LockWorkers) -> Result<String> {
    console
        .until("fetch-1 is in the middle of an order", |seen| {
            seen.percent("fetch-1").is_some_and(|p| p <= 40)
        })
        .await?;
    let in_hand = console.seen.note("fetch-1").context("the worker reported no order")?;

    crew.kill("fetch-1")?;
    let killed = Instant::now();
    println!("killed    fetch-1, while it processed {in_hand}");

    console.until("its end is told", |seen| seen.gone.contains("fetch-1")).await?;
    println!(
        "gone      fetch-1, as the console hears {:.1?} later; its order went back: {}",
        killed.elapsed(),
        console.seen.returned
    );
    Ok(in_hand)
}
