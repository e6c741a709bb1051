//! Handles subcommands that users guess from other tools, such as `list` for `ls`.
//!
//! A guess becomes an alias where that is unambiguous. After `lock`, `semaphore` and `elect`, any word is the name of an
//! object, and scripts may depend on that. There, a guess only causes a hint.

use std::ffi::OsString;

use clap::Command;

/// Each subcommand that has another common name.
const ALIASES: &[(&str, &str)] = &[("ls", "list"), ("show", "get")];

/// Adds [`ALIASES`] to all subcommands below `command`.
pub(super) fn add_aliases(mut command: Command) -> Command {
    for (name, alias) in ALIASES {
        let is_free = command.get_positionals().next().is_none() && command.find_subcommand(alias).is_none();
        if is_free && command.get_subcommands().any(|inner| inner.get_name() == *name) {
            // Unlike `mut_subcommand`, this keeps the order of the subcommands.
            command = command
                .mut_subcommands(|inner| if inner.get_name() == *name { inner.alias(alias) } else { inner });
        }
    }
    command.mut_subcommands(add_aliases)
}

/// Returns the call that a user probably meant by `coracle VERB WORD`, where `WORD` is taken as an object's name.
pub fn meant_call(verb: &str, word: &str) -> Option<String> {
    let group = match verb {
        "lock" | "semaphore" => verb,
        "elect" => "election",
        _ => return None,
    };

    let is_election = verb == "elect";
    Some(match word {
        "ls" | "list" => format!("to list, use `coracle {group} ls`"),
        "show" | "get" | "status" | "info" | "inspect" | "describe" | "leader" => {
            format!("to inspect, use `coracle {group} show NAME`")
        }
        "acquire" | "take" | "create" | "run" | "exec" | "campaign" => {
            format!("to hold while a command runs, use `coracle {verb} NAME -- CMD`")
        }
        "observe" | "watch" if is_election => "to watch, use `coracle election observe NAME`".to_owned(),
        "resign" if is_election => "to step down, use `coracle election resign NAME --session ID`".to_owned(),
        "release" | "unlock" | "delete" | "rm" if !is_election => {
            format!("to release, stop the holder, or force it with `coracle {verb} break NAME`")
        }
        _ => return None,
    })
}

/// Returns the hint for a command line that was rejected, such as `coracle lock acquire deploy`.
pub(super) fn for_usage_error(words: &[OsString]) -> Option<String> {
    let own = words.split(|word| word == "--").next()?;
    own.windows(2).find_map(|pair| meant_call(pair[0].to_str()?, pair[1].to_str()?))
}
