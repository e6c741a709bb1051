//! Checks that the last recording and the generator reach the rules from level 8 on. A recording pins only the rules
//! that its entries reach.

use std::collections::BTreeMap;

use coracle_recipes::{Operation as RecipeOperation, Recipes, queue, schedule};
use coracle_store::{Action, Command, FeatureLevel, Operation, Rejection, Store};

use super::generator::NAME;
use super::recording::{Entry, added_entries, runs};
use super::{RELEASED, generate};

/// Parts of the debug output of the commands that must each change the state several times.
const LEVEL_8_COMMANDS: [&str; 25] = [
    "SetPolicy",
    "DeletePolicy",
    "Versions(Purge",
    "Rollback",
    "WithComment",
    "history_memory: Some",
    "write_rate: Some",
    "resolved_bytes: Some",
    "ConfigureFlow",
    "ChangeFlow",
    "Rate(Take",
    "Rate(Reset",
    "Schedule(Put",
    "Schedule(Pause",
    "Schedule(Resume",
    "Schedule(Trigger",
    "Schedule(Delete(",
    "Schedule(DeleteByPrefix",
    "action: Fire",
    "action: Miss",
    "action: Postpone",
    "within: Some",
    "note: Some",
    "unverified: Some",
    "strategy: Some",
];
const LEVEL_11_COMMANDS: [&str; 13] = [
    "attach: Keep, precondition: None, return_previous: false, deadline: Some",
    "keeps_value: Some",
    "Require {",
    "Cancel(",
    "replaces: Some",
    "attach: None, generation: Some",
    "forward_to: Some",
    "Dismiss(One(Queue",
    "Dismiss(One(Subscription",
    "Dismiss(One(Service",
    "Dismiss(Prefix",
    "Maintenance(Some",
    "Weight(Some",
];
const LEVEL_12_COMMANDS: [&str; 6] = [
    "Combined(",
    "is_single: true",
    "is_single: false",
    "ttl: Some(Millis(1500))",
    r#"forward_to: Some("")"#,
    r#"ack: false, owner: Some("worker")"#,
];
const LEVEL_13_COMMANDS: [&str; 5] =
    ["PurgeIds", "ExpediteIds", "Dismiss(UpTo", "max_bytes: Some(1000)", "is_retention_set: Some"];

#[test]
#[ignore = "slow tier: generates a whole recording"]
fn recorded_and_generated_entries_reach_each_rule_of_levels_8_and_9() {
    for (entries, level) in [(added_entries(RELEASED), RELEASED), (generate(), FeatureLevel::NEWEST)] {
        check_commands(&entries, level, &LEVEL_8_COMMANDS);
        check_level_9(&entries, level);
    }
}

#[test]
#[ignore = "slow tier: generates a whole recording"]
fn generated_entries_have_each_command_of_levels_10_to_13() {
    check_commands(
        &generate(),
        FeatureLevel::NEWEST,
        &[&LEVEL_11_COMMANDS[..], &LEVEL_12_COMMANDS, &LEVEL_13_COMMANDS].concat(),
    );
}

fn check_commands(entries: &[Entry], level: FeatureLevel, commands: &[&str]) {
    let mut counts: BTreeMap<_, _> = commands.iter().map(|name| (*name, 0)).collect();
    let mut throttled = 0;
    for run in runs(entries) {
        let mut store = Store::new(Box::new(Recipes), level);
        for entry in run {
            let bytes = &entry.command;
            let before = (store.hash(), store.settings().clone());
            if let Err(rejection) = store.apply(entry.time, bytes).result {
                throttled += u32::from(format!("{rejection:?}").contains("WriteRateExceeded"));
                continue;
            }
            let text = describe(Command::decode(bytes).unwrap().action);
            let has_effect = (store.hash(), store.settings().clone()) != before;
            for (name, count) in &mut counts {
                *count += u32::from(has_effect && text.contains(name));
            }
        }
    }
    println!("{counts:?} throttled={throttled}");
    assert!(throttled >= 5);
    assert!(counts.values().all(|count| *count >= 5));
}

fn check_level_9(entries: &[Entry], level: FeatureLevel) {
    let mut counts = BTreeMap::<_, u32>::new();
    for run in runs(entries) {
        let mut store = Store::new(Box::new(Recipes), level);
        let mut replies = BTreeMap::new();
        for entry in run {
            let bytes = &entry.command;
            let Command { principal, idempotency, action, .. } = Command::decode(bytes).unwrap();
            let text = describe(action);
            let live = store.live_bytes();
            let runs = runs_of(&store);
            let revision = store.revision();
            let readable = store.compact_revision();
            let reply = store.apply(entry.time, bytes);

            let has_values = reply.clone().remove_values();
            let previous = idempotency.and_then(|it| replies.insert((principal.0, it.key), has_values));
            let is = |name: &str| reply.result.is_ok() && store.revision() > revision && text.contains(name);
            let is_full = store.live_bytes() > store.settings().quota_bytes;
            let is_paused = queue::config(store.view(), NAME).paused;
            let new_runs = runs_of(&store);
            let run_gains = |part: &str| new_runs.matches(part).count() > runs.matches(part).count();
            for (case, is_reached) in [
                (
                    "etcd's compact revision",
                    text.starts_with("Compact")
                        && store.compact_revision() > readable.max(store.archive_start()),
                ),
                ("retry without values", reply.replayed && previous == Some(true) && !has_values),
                ("quota: reserve", is_full && is("One(Put") && store.live_bytes() > live),
                ("quota: no net growth", is_full && is("then: [Put") && store.live_bytes() <= live),
                ("quota: redrive", is_full && is("Redrive")),
                ("quota: etcd v2", is_full && is("V2(") && store.live_bytes() > live),
                ("quota: lock", is_full && is("Lock(Acquire")),
                ("quota: rejection", matches!(reply.result, Err(Rejection::QuotaExceeded { .. }))),
                ("queue stays paused", is("Reconfigure") && is("paused: false") && is_paused),
                ("clocks: fire", is("action: Fire") && store.view().calendar().offset() != 0),
                ("clocks: rewind", is("Rewind")),
                ("run: priority", is("Schedule(Put") && is("priority: Some")),
                ("run: attempt limit", is("max_attempts: Some")),
                ("run: second attempt", run_gains("attempts: Some(2)")),
                ("run: worker", run_gains("worker: Some")),
                ("run: nack", run_gains("busy")),
                ("run: failure", run_gains("Failed")),
                ("run: deadline", run_gains("starting deadline")),
            ] {
                *counts.entry(case).or_default() += u32::from(is_reached);
            }
        }
    }
    println!("{counts:?}");
    assert!(counts.values().min() >= Some(&5));
}

fn runs_of(store: &Store) -> String {
    format!("{:?}", schedule::read_state(store.view(), NAME).map(|it| it.runs))
}

fn describe(action: Action) -> String {
    match action {
        Action::One(Operation::Program(bytes)) => format!("{:?}", RecipeOperation::decode(&bytes)),
        action => format!("{action:?}"),
    }
}
