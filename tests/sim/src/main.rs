//! `cargo sim`: run lives, tell one, or show that each switchable bug is found.

use std::io::Write as _;
use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Args, Parser};
use coracle_api::Span;
use coracle_sim::{Plan, Search, Totals, Wishes, live, shorten, tell};
use coracle_store::Flaw;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const PROGRESS: Duration = Duration::from_secs(10);

/// Simulated lives of Coracle clusters. Exits with 1 if a rule is broken.
#[derive(Parser)]
#[command(bin_name = "cargo sim")]
enum Command {
    /// Run lives until one breaks a rule, and tell its story
    Run(Run),
    /// Tell the story of one seed, shortened if it breaks a rule
    Tell {
        seed: u64,
        /// Leave nothing out
        #[arg(long)]
        whole: bool,
        #[command(flatten)]
        wishes: Wishes,
    },
    /// Switch each bug on in turn, and run lives until it is found
    Teeth {
        /// Fail if a bug is not found in so many lives
        #[arg(long, default_value_t = 1000)]
        lives: u64,
    },
}

#[derive(Args)]
struct Run {
    /// The first seed [default: a new one]
    #[arg(long)]
    from: Option<u64>,
    /// Stop after so many lives
    #[arg(long)]
    lives: Option<u64>,
    /// Stop after so long, such as 10m
    #[arg(long = "for")]
    time: Option<Span>,
    #[arg(long, default_value_t = cores())]
    threads: NonZeroUsize,
    /// Go on after a violation, and tell no story
    #[arg(long)]
    keep_going: bool,
    /// Run each life twice, and demand the same bytes
    #[arg(long)]
    twice: bool,
    #[command(flatten)]
    wishes: Wishes,
}

fn cores() -> NonZeroUsize {
    std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN)
}

fn main() -> ExitCode {
    let holds = match Command::parse() {
        Command::Run(options) => run(&options),
        Command::Tell { seed, whole, wishes } => print_story(Plan::draw(seed, &wishes), whole),
        Command::Teeth { lives } => teeth(lives),
    };
    if holds { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run(options: &Run) -> bool {
    let from = options.from.unwrap_or_else(|| rand::random::<u32>().into());
    let seeds = from..from.saturating_add(options.lives.unwrap_or(u64::MAX));
    let threads = options.threads.get();
    println!("seeds from {from}, threads: {threads}");
    let (began, mut said) = (Instant::now(), Instant::now());
    let search = Search { seeds, wishes: options.wishes.clone(), threads, is_twice: options.twice };
    let totals = search.run(|seed, totals| {
        if let Some(violation) = totals.violations.get(&seed) {
            println!("seed {seed}: {violation}");
        }
        if said.elapsed() >= PROGRESS {
            said = Instant::now();
            print_rate(totals, began);
        }
        let is_late = options.time.is_some_and(|time| began.elapsed() >= time.as_duration());
        stop_if(is_late || !(options.keep_going || totals.violations.is_empty()))
    });
    totals.counts.iter().for_each(|(what, count)| println!("{count:>10} {what}"));
    print_rate(&totals, began);
    if let Some(seed) = totals.violations.keys().next().filter(|_| !options.keep_going) {
        println!(
            "\nshortening seed {seed}; `cargo sim tell {seed}` with the same options tells this again\n"
        );
        print_story(Plan::draw(*seed, &options.wishes), false);
    }
    totals.violations.is_empty()
}

fn print_rate(Totals { lives, simulated, violations, .. }: &Totals, began: Instant) {
    let (simulated, real) = (simulated.as_secs_f64(), began.elapsed().as_secs_f64());
    let (broken, rate) = (violations.len(), simulated / real);
    println!(
        "{lives} lives, {broken} broken, {simulated:.0} simulated seconds in {real:.0}: {rate:.0} a second"
    );
}

fn print_story(plan: Plan, is_whole: bool) -> bool {
    let plan = if is_whole { plan } else { shorten(plan) };
    let life = tell(&plan);
    // Whoever pipes it into `head` has read enough.
    let _ = writeln!(std::io::stdout(), "{plan}\n{}", life.story(is_whole));
    life.violation().is_none()
}

fn teeth(lives: u64) -> bool {
    let is_found = |flaw: &&Flaw| {
        let mut wishes = Wishes::default();
        wishes.flaw = Some(**flaw);
        let search =
            Search { seeds: 1..lives.saturating_add(1), wishes, threads: cores().get(), is_twice: false };
        let first = search.run(|_, totals| stop_if(!totals.violations.is_empty())).violations.pop_first();
        let Some((seed, violation)) = first else {
            println!("{flaw:?}: NOT FOUND in {lives} lives");
            return false;
        };
        let is_its_own = live(&Plan::draw(seed, &Wishes::default())).violation().is_none();
        let but = if is_its_own { "" } else { ", BUT IS BROKEN WITHOUT IT, TOO" };
        println!("{flaw:?}: seed {seed} breaks {}{but}", violation.rule);
        is_its_own
    };
    Flaw::ALL.iter().filter(is_found).count() == Flaw::ALL.len()
}

fn stop_if(is_over: bool) -> ControlFlow<()> {
    if is_over { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}
