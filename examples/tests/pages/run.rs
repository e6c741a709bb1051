//! Runs the commands of a page in order and compares their output with what the page promises.

use std::path::Path;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use coracle_examples::coracle_binary;
use coracle_test_support::ports::is_free;
use coracle_test_support::wait;

use crate::page::{Block, Expectation, PageCommand, blocks};
use crate::terminal::{RunningCommand, Terminal};

/// The time given to a command that runs until it is interrupted, or that waits in another terminal.
const MOMENT: Duration = Duration::from_secs(2);
/// The timeout for a cluster to start, and for output that the page shows to appear.
const START: Duration = Duration::from_secs(30);
/// The prefix of the status that curl writes to standard error after each response.
const STATUS: &str = "HTTP status ";
/// The port that the pages use for their node. The test gives each page a different one.
const PORT: &str = "CORACLE_PAGES_PORT";

/// The environment in which one page runs.
struct PageRunner<'a> {
    page: &'a str,
    port: u16,
    terminals: usize,
    /// The additional terminals. They end with the page, before their folder is removed.
    open: Vec<Terminal>,
    folder: tempfile::TempDir,
}

/// Runs the page at `root`/`name`.
///
/// # Errors
/// Returns the page, line, command and output of the first command that does not behave as documented.
pub fn page(root: &Path, name: &str) -> Result<(), String> {
    let text = std::fs::read_to_string(root.join(name)).map_err(|error| format!("{name}: {error}"))?;
    let blocks = blocks(&text).map_err(|error| format!("{name}:{error}"))?;
    let given = std::env::var(PORT).ok().map(|port| port.parse().expect(PORT));
    let folder = tempfile::tempdir().expect("a folder");
    let mut work_dir =
        PageRunner { page: name, port: given.unwrap_or_else(ports), terminals: 0, open: Vec::new(), folder };
    // A page that shows how to start nodes has its own.
    let starts = |block: &Block| block.commands.iter().any(|typed| typed.text.starts_with("coracle dev"));
    if given.is_none() && !blocks.iter().any(starts) {
        let mut terminal = work_dir.terminal();
        let line = work_dir.as_here("coracle dev --nodes 1 --ephemeral");
        let running = terminal.enter(&line);
        if !started(&running, START) || running.ended().is_some() {
            return Err(format!("{name}: its node does not start\n{}", running.said().1));
        }
        work_dir.open.push(terminal);
    }
    work_dir.work(&blocks)
}

/// Returns the first port for three nodes, which are 100 apart and each have a peer port. Pages never share ports.
fn ports() -> u16 {
    /// The last slot ends below the ephemeral port range.
    const SLOTS: u16 = 73;
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let slots = std::iter::repeat_with(|| NEXT.fetch_add(1, Ordering::Relaxed)).take(SLOTS.into());
    // Test runs that overlap begin at different slots.
    let start = u16::from(std::process::id().to_le_bytes()[0]);
    slots
        .map(|slot| 10_200 + (start + slot) % SLOTS * 300)
        .find(|port| [0, 1, 100, 101, 200, 201].iter().all(|step| is_free(port + step)))
        .expect("free ports")
}

/// Whether the command prints something or finishes in time.
fn started(running: &RunningCommand, time_limit: Duration) -> bool {
    wait::try_blocking(time_limit, || running.ended().is_some() || !running.said().0.is_empty()).is_ok()
}

impl PageRunner<'_> {
    /// Opens a terminal with `coracle`, and with a curl that reports the HTTP status.
    fn terminal(&mut self) -> Terminal {
        let folder = self.folder.path();
        let work_dir = folder.join("desk");
        let home = folder.join("home");
        let programs = folder.join("bin");
        if self.terminals == 0 {
            for new in [&work_dir, &home, &programs] {
                std::fs::create_dir(new).expect("a folder");
            }
            let settings =
                format!("silent\nshow-error\nwrite-out = \"%{{stderr}}\\n{STATUS}%{{http_code}}\\n\"\n");
            std::fs::write(home.join(".curlrc"), settings).expect("a file");
            let coracle = coracle_binary().expect("the program under test is built");
            std::os::unix::fs::symlink(coracle, programs.join("coracle")).expect("a link");
        }
        self.terminals += 1;
        let path = std::env::var("PATH").unwrap_or_default();
        let environment = [
            ("PATH", format!("{}:{path}", programs.display())),
            ("HOME", home.display().to_string()),
            ("CORACLE_URL", format!("http://localhost:{}", self.port)),
        ];
        Terminal::open(&work_dir, folder.join(format!("terminal-{}", self.terminals)), &environment)
    }

    /// Replaces the ports in a command with those of this run.
    fn as_here(&self, text: &str) -> String {
        let text = text.replace("coracle dev", &format!("coracle dev --base-port {}", self.port));
        let nodes = [0, 100, 200].into_iter();
        nodes.fold(text, |text, step| {
            text.replace(&format!(":{}", 7070 + step), &format!(":{}", self.port + step))
        })
    }

    fn work(&mut self, blocks: &[Block]) -> Result<(), String> {
        let end = Instant::now() + wait::TIMEOUT;
        let mut here = self.terminal();
        let mut elsewhere = Vec::new();
        for block in blocks {
            if block.elsewhere {
                let mut terminal = self.terminal();
                for typed in &block.commands {
                    let running = terminal.enter(&self.as_here(&typed.text));
                    started(&running, if typed.text.starts_with("coracle dev") { START } else { MOMENT });
                    elsewhere.push((typed, running));
                }
                self.open.push(terminal);
            } else {
                block.commands.iter().try_for_each(|typed| self.try_out(&mut here, typed, end))?;
            }
        }
        for (typed, running) in &elsewhere {
            // What it waited for may just have happened.
            _ = wait::try_blocking(START, || running.begun() && wrong(&typed.note, running).is_none());
            self.judge(typed, running, &typed.note)?;
            if !running.begun() {
                return Err(self.report(typed, running, "what is before it does not end"));
            }
        }
        Ok(())
    }

    /// Runs a command until it exits, or interrupts it with Ctrl-C if the page says so.
    fn try_out(&self, here: &mut Terminal, typed: &PageCommand, end: Instant) -> Result<(), String> {
        let running = here.enter(&self.as_here(&typed.text));
        let mut note = typed.note.clone();
        if note.endless {
            started(&running, MOMENT);
            // What it tells may come in more than one piece.
            _ = wait::try_blocking(START, || wrong(&note, &running).is_none());
            if running.ended().is_none() {
                here.interrupt();
                _ = wait::try_blocking(START, || running.ended().is_some());
                note.exit = running.ended();
            }
        }
        _ = wait::try_blocking(end.saturating_duration_since(Instant::now()), || running.ended().is_some());
        self.judge(typed, &running, &note)?;
        if running.ended().is_none() {
            return Err(self.report(typed, &running, "it does not end"));
        }
        Ok(())
    }

    fn judge(&self, typed: &PageCommand, running: &RunningCommand, note: &Expectation) -> Result<(), String> {
        wrong(note, running).map_or(Ok(()), |wrong| Err(self.report(typed, running, &wrong)))
    }

    fn report(&self, typed: &PageCommand, running: &RunningCommand, wrong: &str) -> String {
        let (out, err) = running.said();
        let err: Vec<&str> =
            err.lines().filter(|line| !line.is_empty() && !line.starts_with(STATUS)).collect();
        format!("{}:{}: {wrong}\n$ {}{out}\n{}", self.page, typed.line, typed.text, err.join("\n"))
    }
}

/// Describes how the result so far differs from what the page promises.
fn wrong(note: &Expectation, running: &RunningCommand) -> Option<String> {
    let (out, err) = running.said();
    let status = err.lines().rev().find_map(|line| line.strip_prefix(STATUS)?.parse::<u16>().ok());
    // 000 is no answer at all.
    let refused = status.filter(|status| !(100..400).contains(status));
    if refused != note.status && (running.ended().is_some() || refused.is_some()) {
        let expected_status =
            note.status.map_or_else(|| "no refusal".to_owned(), |status| status.to_string());
        return Some(format!(
            "answered with {}, and the line says {expected_status}",
            status.unwrap_or_default()
        ));
    }
    let code = running.ended().filter(|code| *code != note.exit.unwrap_or_default());
    // `curl --fail` ends with a code of its own.
    if let Some(code) = code.filter(|_| refused.is_none()) {
        return Some(format!("the exit code is {code}"));
    }
    let missing = note.answers.iter().find(|answer| !shows(&out, answer))?;
    Some(format!("the answer is not {missing}"))
}

/// Whether the output contains the expected response. `…` matches any text, and a number matches any number.
fn shows(output: &str, answer: &str) -> bool {
    let output = plain(output);
    let answer = plain(answer);
    let mut rest = output.as_str();
    answer.split('…').all(|part| {
        let found = rest.find(part);
        rest = found.map_or("", |at| &rest[at + part.len()..]);
        found.is_some()
    })
}

/// Removes white space and replaces each number with 0.
fn plain(text: &str) -> String {
    let mut plain = String::new();
    for character in text.chars().filter(|character| !character.is_whitespace()) {
        let digit = character.is_ascii_digit();
        if !(plain.ends_with('0') && (digit || character == '.')) {
            plain.push(if digit { '0' } else { character });
        }
    }
    plain
}

#[test]
fn output_is_matched_against_an_abbreviated_example() {
    let output = "{\n  \"session\": \"8f2a\",\n  \"token\": 51,\n \"valid_for\": \"29.9s\"\n}";
    assert!(shows(output, r#"{"session":"…","token":7,…}"#));
    assert!(shows(output, r#"…"valid_for":"30s"}"#));
    assert!(!shows(output, r#"{"session":"…","token":7}"#));
    assert!(!shows(output, r#"{"leader":"…"}"#));
}
