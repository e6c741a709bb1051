//! The `cargo sim` command: runs simulations, prints the trace of one seed, or runs the mutation check or the
//! message matrix.

use std::io::Write as _;
use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Args, Parser};
use coracle_api::Span;
use coracle_sim::{
    Build, Matrix, OLD_FAULTS, OldFault, Plan, PlanOverrides, Search, Totals, minimize, simulate,
    simulate_with_trace,
};
use coracle_store::InjectedBug;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const PROGRESS: Duration = Duration::from_secs(10);

/// Deterministic simulation of Coracle clusters. Exits with 1 if a rule is violated.
#[derive(Parser)]
#[command(bin_name = "cargo sim")]
enum Command {
    /// Run simulations until one violates a rule, then print its trace
    Run(Run),
    /// Print the trace of one seed, minimized if it violates a rule
    Tell {
        seed: u64,
        /// Print the full trace without minimizing it
        #[arg(long)]
        whole: bool,
        #[command(flatten)]
        wishes: PlanOverrides,
    },
    /// Inject each known bug in turn and check that the simulator detects it
    Mutations {
        /// Fail if a bug is not detected within this many runs
        #[arg(long, default_value_t = 1000)]
        runs: u64,
    },
    /// Cross the steps of queues, subscriptions, barriers and deadlines with disturbances, and account for every message
    Matrix(MatrixOptions),
}

#[derive(Args)]
struct MatrixOptions {
    /// Run only the cells whose description contains all of these phrases
    phrases: Vec<String>,
    /// Run the cells that have two disturbances. There are so many that this needs --sample or phrases
    #[arg(long)]
    pairs: bool,
    /// Run only this many random cells
    #[arg(long)]
    sample: Option<usize>,
    /// The seed for the sample and the timing
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Print the trace of each cell that fails
    #[arg(long)]
    trace: bool,
    /// Instead, check that the matrix detects the faults of earlier releases
    #[arg(long, conflicts_with_all = ["phrases", "pairs", "sample", "seed", "trace"])]
    old_faults: bool,
}

#[derive(Args)]
struct Run {
    /// The first seed [default: random]
    #[arg(long)]
    from: Option<u64>,
    /// Stop after this many runs
    #[arg(long)]
    runs: Option<u64>,
    /// Stop after this duration, such as 10m
    #[arg(long = "for")]
    time: Option<Span>,
    #[arg(long, default_value_t = cores())]
    threads: NonZeroUsize,
    /// Continue after a violation, and print no trace
    #[arg(long)]
    keep_going: bool,
    /// Run each seed twice and require identical results
    #[arg(long)]
    twice: bool,
    #[command(flatten)]
    wishes: PlanOverrides,
}

fn cores() -> NonZeroUsize {
    std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN)
}

fn main() -> ExitCode {
    let holds = match Command::parse() {
        Command::Run(options) => run(&options),
        Command::Tell { seed, whole, wishes: overrides } => {
            print_trace(Plan::generate(seed, &overrides), whole)
        }
        Command::Mutations { runs } => check_mutations(runs),
        Command::Matrix(options) if options.old_faults => detect_all(OLD_FAULTS.iter()),
        Command::Matrix(options) => run_matrix(&options),
    };
    if holds { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run(options: &Run) -> bool {
    let from = options.from.unwrap_or_else(|| rand::random::<u32>().into());
    let seeds = from..from.saturating_add(options.runs.unwrap_or(u64::MAX));
    let threads = options.threads.get();
    println!("seeds from {from}, threads: {threads}");

    let began = Instant::now();
    let mut last_printed = Instant::now();
    let search = Search { seeds, overrides: options.wishes.clone(), threads, is_twice: options.twice };
    let totals = search.run(|seed, totals| {
        if let Some(violation) = totals.violations.get(&seed) {
            println!("seed {seed}: {violation}");
        }
        if last_printed.elapsed() >= PROGRESS {
            last_printed = Instant::now();
            print_rate(totals, began);
        }
        let is_late = options.time.is_some_and(|time| began.elapsed() >= time.as_duration());
        stop_if(is_late || !(options.keep_going || totals.violations.is_empty()))
    });

    totals.counts.iter().for_each(|(what, count)| println!("{count:>10} {what}"));
    print_rate(&totals, began);

    if let Some(seed) = totals.violations.keys().next().filter(|_| !options.keep_going) {
        println!("\nminimizing seed {seed}; `cargo sim tell {seed}` with the same options reproduces this\n");
        print_trace(Plan::generate(*seed, &options.wishes), false);
    }
    totals.violations.is_empty()
}

fn print_rate(Totals { runs: lives, simulated, violations, .. }: &Totals, began: Instant) {
    let simulated = simulated.as_secs_f64();
    let real = began.elapsed().as_secs_f64();
    let broken = violations.len();
    let rate = simulated / real;
    println!(
        "{lives} runs, {broken} failed, {simulated:.0} simulated seconds in {real:.0} s ({rate:.0}x real time)"
    );
}

fn print_trace(plan: Plan, is_whole: bool) -> bool {
    let plan = if is_whole { plan } else { minimize(plan) };
    let life = simulate_with_trace(&plan);
    // Ignore a closed pipe, as with `head`.
    let _ = writeln!(std::io::stdout(), "{plan}\n{}", life.trace(is_whole));
    life.violation().is_none()
}

fn check_mutations(runs: u64) -> bool {
    let is_found = |bug: &&InjectedBug| {
        let mut in_matrix = OLD_FAULTS.iter().filter(|fault| fault.build == Build::WithBug(**bug)).peekable();
        if in_matrix.peek().is_some() {
            return detect_all(in_matrix);
        }

        let mut overrides = PlanOverrides::default();
        overrides.bug = Some(**bug);
        let search =
            Search { seeds: 1..runs.saturating_add(1), overrides, threads: cores().get(), is_twice: false };
        let first = search.run(|_, totals| stop_if(!totals.violations.is_empty())).violations.pop_first();
        let Some((seed, violation)) = first else {
            println!("{bug:?}: NOT FOUND in {runs} runs");
            return false;
        };
        let is_its_own = simulate(&Plan::generate(seed, &PlanOverrides::default())).violation().is_none();
        let but = if is_its_own { "" } else { ", BUT ALSO FAILS WITHOUT THE BUG" };
        println!("{bug:?}: seed {seed} violates {}{but}", violation.rule);
        is_its_own
    };
    InjectedBug::ALL.iter().filter(is_found).count() == InjectedBug::ALL.len()
}

fn run_matrix(options: &MatrixOptions) -> bool {
    let began = Instant::now();
    let select = if options.pairs { Matrix::matching_pairs } else { Matrix::matching };
    let mut matrix = select(&options.phrases);
    let applicable = matrix.cells.len();
    matrix.sample(options.sample.unwrap_or(usize::MAX), options.seed);

    let failures = matrix.run(options.seed, cores().get(), |cell, violation| {
        if options.trace {
            println!("{cell}\n{}\n", cell.simulate(options.seed, Build::Current, true).trace(true));
        } else {
            println!("{cell}: {violation}");
        }
    });

    for (reason, count) in &matrix.inapplicable {
        println!("{count:>6} combinations do not apply, because {reason}");
    }
    let seconds = began.elapsed().as_secs();
    println!("{} of {applicable} cells ran in {seconds} s, {failures} failed", matrix.cells.len());
    failures == 0 && !matrix.cells.is_empty()
}

fn detect_all<'a>(faults: impl Iterator<Item = &'a OldFault>) -> bool {
    let mut are_detected = true;
    for result in faults.map(OldFault::detect) {
        are_detected &= result.is_ok();
        let (Ok(line) | Err(line)) = result;
        println!("{line}");
    }
    are_detected
}

fn stop_if(is_over: bool) -> ControlFlow<()> {
    if is_over { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}
