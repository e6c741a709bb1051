//! Measures the steps and CPU time of operations, and formats them as table rows.

use coracle_store::testing::work_counter::{Steps, taken};
use rustix::time::{ClockId, clock_gettime};

/// Measures operations at one size.
pub struct Meter {
    most: usize,
    pub figures: Vec<Measurement>,
}

/// The cost of one operation at one size.
#[derive(Debug, Clone, Copy)]
pub struct Measurement {
    pub what: &'static str,
    /// The number of runs.
    pub times: usize,
    /// The total steps of all runs.
    pub steps: Steps,
    /// The CPU time per run in the fastest tenth of the runs, in nanoseconds.
    pub nanos: f64,
    /// Set if the cost is expected to grow. Names what it grows with.
    pub grows: Option<&'static str>,
}

impl Meter {
    pub fn new(most: usize) -> Self {
        Self { most, figures: Vec::new() }
    }

    /// Returns how often an operation will actually run if `wanted` runs are requested.
    pub fn times(&self, wanted: usize) -> usize {
        wanted.min(self.most)
    }

    /// Runs an operation up to `times` times, passing it the number of the run.
    pub fn measure(
        &mut self,
        what: &'static str,
        times: usize,
        mut work: impl FnMut(usize),
    ) -> &mut Measurement {
        let times = self.times(times);

        // Some tenths are disturbed by what else the machine does: by its caches if by nothing more.
        let tenth = times.div_ceil(10);
        let before = taken();
        let mut nanos = f64::INFINITY;
        let mut done = 0;

        while done < times {
            let upto = (done + tenth).min(times);
            let begin = cpu_nanos();
            (done..upto).for_each(&mut work);
            nanos = nanos.min((cpu_nanos() - begin) / (upto - done) as f64);
            done = upto;
        }

        let Steps { rows, bytes } = taken();
        let steps = Steps { rows: rows - before.rows, bytes: bytes - before.bytes };
        self.figures.push(Measurement { what, times, steps, nanos, grows: None });
        self.figures.last_mut().expect("just pushed")
    }
}

impl Measurement {
    /// Declares that each run of the last measurement did `many` operations.
    pub fn per(&mut self, many: usize) -> &mut Self {
        self.nanos /= many as f64;
        self.times *= many;
        self
    }

    /// Declares that the last measurement's cost grows with what it touches.
    pub fn grows(&mut self, with: &'static str) {
        self.grows = Some(with);
    }
}

/// Formats one operation's results at all measured sizes.
pub fn row(across: &[Measurement], columns: usize) -> String {
    let first = across[0];
    let cells: Vec<String> = (0..columns)
        .map(|column| across.get(column).map_or_else(String::new, |figure| micros(figure.nanos)))
        .collect();
    let steps = |figure: &Measurement| figure.steps.rows as f64 / figure.times as f64;
    let (least, most) = across
        .iter()
        .map(steps)
        .fold((f64::INFINITY, 0.0_f64), |(least, most), steps| (least.min(steps), most.max(steps)));
    let steps = if rounded(least) == rounded(most) {
        rounded(least)
    } else {
        format!("{} … {}", rounded(least), rounded(most))
    };
    let with = first.grows.map_or_else(String::new, |with| format!(" ({with})"));
    format!("| {}{with} | {} | {steps} |", first.what, cells.join(" | "))
}

fn micros(nanos: f64) -> String {
    match nanos / 1_000.0 {
        small if small < 9.95 => format!("{small:.1}"),
        micros => format!("{micros:.0}"),
    }
}

/// Formats a number with one decimal place, where that is significant.
fn rounded(steps: f64) -> String {
    format!("{steps:.1}").trim_end_matches(".0").to_owned()
}

/// Returns this thread's CPU time, so that other load on the machine does not distort the results.
fn cpu_nanos() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 * 1e9 + time.tv_nsec as f64
}
