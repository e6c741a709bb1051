//! Checks that simulated code gets everything nondeterministic from `coracle_raft::runtime`
//! (`docs/internals/design/state-machine.md`).

use std::fmt::Write as _;

use crate::tree::{code_lines, has_word, none, tracked};

const SIMULATED: &[&str] = &["core/raft/src", "server/app/src", "tests/sim/src"];

/// Exempt files: the runtime itself, DNS and TLS (which are not simulated), and the code that drives simulation runs.
const NATIVE: &[&str] = &[
    "core/raft/src/runtime/",
    "core/raft/src/transport/address.rs",
    "core/raft/src/transport/stream.rs",
    "core/raft/src/transport/tls/negotiation.rs",
    "core/raft/src/transport/tls/source_address.rs",
    "tests/sim/src/main.rs",
    "tests/sim/src/search.rs",
];

const BYPASSES: &[&str] = &[
    "tokio::spawn",
    "task::spawn",
    "task::spawn_blocking",
    "JoinSet",
    "tokio::net",
    "tokio::fs",
    "std::fs",
    "thread::spawn",
    "thread::sleep",
    "thread::Builder",
    "SystemTime",
    "rand::random",
    "rand::rng",
];

#[test]
fn simulated_code_does_not_bypass_the_runtime() {
    let is_in = |folders: &[&str], path: &str| folders.iter().any(|folder| path.starts_with(folder));
    let mut wrong = String::new();
    for path in tracked(|path| is_in(SIMULATED, path) && !is_in(NATIVE, path)) {
        let lines = code_lines(&path).into_iter().filter(|(_, line)| !line.trim().is_empty());
        let mut lines = lines.take_while(|(_, line)| line != "mod tests {").peekable();
        while let Some((number, line)) = lines.next() {
            for word in BYPASSES.iter().filter(|word| has_word(&line, word)) {
                writeln!(wrong, "{path}:{number} uses {word}").unwrap();
            }
            if line.contains("std::time::") && has_word(&line, "Instant") {
                writeln!(wrong, "{path}:{number} uses std's Instant instead of tokio's").unwrap();
            }
            if line.contains("select!") && lines.peek().is_none_or(|(_, next)| next.trim() != "biased;") {
                writeln!(wrong, "{path}:{number} has a select! that is not biased").unwrap();
            }
        }
    }
    none(&wrong);
}
