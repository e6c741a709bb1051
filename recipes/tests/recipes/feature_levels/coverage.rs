//! Checks that the last recording reaches the rules of level 8. A recording pins only the rules that its entries reach.

use std::collections::BTreeMap;

use coracle_recipes::{Operation as RecipeOperation, Recipes};
use coracle_store::{Action, Command, Operation, Store};

use super::{RELEASED, added_entries, read};

/// Parts of the debug output of the commands that must each change the state several times.
const COMMANDS: [&str; 25] = [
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

#[test]
#[ignore = "slow tier: checks the recording, which changes only with a release"]
fn each_command_of_level_8_is_recorded_with_an_effect() {
    let tape = read(RELEASED);
    let (mut counts, mut throttled) = (BTreeMap::from(COMMANDS.map(|name| (name, 0))), 0);
    for run in added_entries(&tape, RELEASED).chunk_by(|a, b| a.run == b.run) {
        let mut store = Store::new(Box::new(Recipes), RELEASED);
        for entry in run {
            let (bytes, before) = (&tape[entry.command.clone()], (store.hash(), store.settings().clone()));
            if let Err(rejection) = store.apply(entry.time, bytes).result {
                throttled += u32::from(format!("{rejection:?}").contains("WriteRateExceeded"));
                continue;
            }
            let text = match Command::decode(bytes).unwrap().action {
                Action::One(Operation::Program(bytes)) => format!("{:?}", RecipeOperation::decode(&bytes)),
                action => format!("{action:?}"),
            };
            let has_effect = (store.hash(), store.settings().clone()) != before;
            for (name, count) in &mut counts {
                *count += u32::from(has_effect && text.contains(name));
            }
        }
    }
    println!("{counts:?} throttled={throttled}");
    assert!(throttled >= 5 && counts.values().all(|count| *count >= 5));
}
