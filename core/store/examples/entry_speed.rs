//! Measures the cost of an idempotency key and the time to apply the slowest entries.
//!
//! Run it with `cargo run --release --example entry_speed`.

#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the benchmark reads the clock outside the store"
)]

use std::hint::black_box;
use std::time::{Duration, Instant};

use coracle_store::command::{DeleteRange, Expiry, OpenSession, Precondition, Put, Transaction};
use coracle_store::program::NoProgram;
use coracle_store::{
    Action, Attach, Command, ContentType, FeatureLevel, IdempotencyKey, Key, Loader, Millis, Operation,
    Principal, Reply, ResourceType, Revision, SessionId, Store, Timestamp, Value,
};

const KEYED: u64 = 2_000_000;

fn command(action: Action, key: Option<String>) -> Vec<u8> {
    let idempotency = key.map(|key| IdempotencyKey { key: key.into(), fingerprint: 7 });
    Command { principal: Principal("anonymous".into()), idempotency, guards: Vec::new(), action }.encode()
}

fn put(name: &str, attach: Attach) -> Operation {
    Operation::Put(Put {
        key: Key::new(ResourceType::KV, name.as_bytes()),
        value: Value::from(&b"value"[..]),
        content_type: ContentType::Text,
        attach,
        precondition: Precondition::None,
        return_previous: false,
    })
}

fn delete(prefix: &str) -> Operation {
    let start = Key::new(ResourceType::KV, prefix.as_bytes());
    let end = Key::after_prefix(start.as_bytes());
    Operation::DeleteRange(DeleteRange { start, end })
}

fn apply(store: &mut Store, action: Action) -> (Reply, Duration) {
    let (command, begin) = (command(action, None), Instant::now());
    (store.apply(Timestamp(1), &command), begin.elapsed())
}

fn compact(store: &mut Store) {
    let target = store.revision();
    while store.compact_revision() < target {
        apply(store, Action::Compact(target));
    }
    drop(store.take_delta());
}

/// Returns the resident memory in bytes, or 0 if the system does not report it.
fn resident() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap_or(0) * 1024
}

/// Returns this thread's CPU time in nanoseconds, which other load on the machine does not distort.
fn cpu_time() -> u64 {
    let schedule = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    schedule.split(' ').next().and_then(|nanoseconds| nanoseconds.parse().ok()).unwrap_or(0)
}

fn keyed_puts(keyed: bool) -> Store {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
    let (memory, mut spent) = (resident(), 0);
    for first in (0..KEYED).step_by(1_000) {
        let commands: Vec<_> = (first..first + 1_000)
            .map(|number| {
                // Version 7 UUIDs, ten per millisecond.
                let (time, rest) =
                    (1_800_000_000_000 + number / 10, number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
                let key = format!(
                    "{:08x}-{:04x}-7{:03x}-8{:03x}-{:012x}",
                    time >> 16,
                    time & 0xffff,
                    rest >> 52,
                    rest >> 40 & 0xfff,
                    rest & 0xffff_ffff_ffff
                );
                command(Action::One(put("key", Attach::None)), keyed.then_some(key))
            })
            .collect();
        let begin = cpu_time();
        for command in &commands {
            let _ = black_box(store.apply(Timestamp(1), command));
        }
        spent += cpu_time() - begin;
        if first % 20_000 == 0 {
            compact(&mut store);
        }
    }
    compact(&mut store);
    let grown = resident().saturating_sub(memory);
    println!("put, keyed={keyed}: {} ns and {} bytes retained", spent / KEYED, grown / KEYED);
    store
}

fn main() {
    drop(keyed_puts(false));
    let store = keyed_puts(true);
    let rows = store.rows();
    let bytes: usize = rows.iter().map(|row| row.key.len() + row.value.as_ref().map_or(0, Vec::len)).sum();
    let begin = Instant::now();
    let mut loader = Loader::new(Box::new(NoProgram));
    for row in &rows {
        loader.row(row.table, &row.key, row.value.as_ref().expect("a value")).expect("valid row");
    }
    let again = loader.finish().expect("the rows are complete");
    println!("a checkpoint of them has {bytes} bytes and loads in {:?}", begin.elapsed());
    drop((store, rows, again));

    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
    let fill = |store: &mut Store| {
        for number in 0..400_000 {
            apply(store, Action::One(put(&format!("{:02}/{number:06}", number / 10_000), Attach::None)));
        }
        compact(store);
    };
    fill(&mut store);
    let (reply, took) = apply(&mut store, Action::One(delete("")));
    println!("one batch of a delete by prefix: {took:?} {:?}", reply.result);
    fill(&mut store);
    let then = (0..40).map(|folder| delete(&format!("{folder:02}/"))).collect();
    let all = Transaction { conditions: Vec::new(), then, otherwise: Vec::new() };
    let (reply, took) = apply(&mut store, Action::Transaction(all));
    println!("a transaction of 40 deletes of 10 000 keys: {took:?} done={}", reply.result.is_ok());
    let one = Transaction { conditions: Vec::new(), then: vec![delete("07/")], otherwise: Vec::new() };
    fill(&mut store);
    let (reply, took) = apply(&mut store, Action::Transaction(one));
    println!("a transaction that deletes 10 000 keys: {took:?} done={}", reply.result.is_ok());

    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
    for id in 1..=1_000 {
        let session = SessionId(id);
        apply(&mut store, Action::One(Operation::OpenSession(OpenSession::new(session, Millis(1_000)))));
        for number in 0..1_000 {
            apply(&mut store, Action::One(put(&format!("{id}/{number}"), Attach::Session(session))));
        }
        compact(&mut store);
    }
    let due: Vec<_> = (1..=1_000).map(|id| Expiry { session: SessionId(id), generation: 1 }).collect();
    let (mut longest, mut entries) = (Duration::ZERO, 0);
    while store.sessions().next().is_some() {
        longest = longest.max(apply(&mut store, Action::Expire(due.clone())).1);
        entries += 1;
    }
    println!("a thousand sessions with 1 000 keys end in {entries} entries, the longest {longest:?}");
    assert!(store.revision() > Revision(0));
}
