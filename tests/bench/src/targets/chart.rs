//! Draws the comparison with etcd as a bar chart.

use std::fmt::Write;

use super::report::{Outcome, Results};
use super::row::Target;
use crate::table::median;

const WIDTH: f64 = 820.0;
/// Where the bars begin, and the length of the longest.
const LEFT: f64 = 350.0;
const BAR_LENGTH: f64 = 410.0;
const TOP: f64 = 64.0;
const ROW_HEIGHT: f64 = 26.0;
/// Larger factors are cut off, so that the others stay readable.
const FACTOR_MAX: f64 = 8.0;

/// One bar per valid row, except for sizes per item. A longer bar is always better for Coracle.
pub fn svg(results: &Results) -> String {
    let bar = |outcome: &Outcome| Some((outcome.row.title(results.stored), advantage(outcome)?));
    let bars: Vec<(String, f64)> = results.outcomes.iter().filter_map(bar).collect();
    let scale = BAR_LENGTH / bars.iter().map(|(_, factor)| *factor).fold(1.0, f64::max).min(FACTOR_MAX);

    let mut shapes = String::new();
    let mut y = TOP;
    for (title, factor) in bars {
        let length = factor.min(FACTOR_MAX) * scale;
        let baseline = y + 14.0;
        let title_end = LEFT - 10.0;
        let label_start = LEFT + length.max(scale) + 6.0;
        writeln!(
            shapes,
            r##"<text x="{title_end}" y="{baseline}" text-anchor="end">{title}</text>
<rect x="{LEFT}" y="{y}" width="{length:.0}" height="18" fill="#3b7ea1"/>
<text x="{label_start:.0}" y="{baseline}">{factor:.1}×</text>"##
        )
        .expect("writing to a String cannot fail");

        if factor > FACTOR_MAX {
            let gap = LEFT + length - 20.0;
            writeln!(shapes, r##"<path d="M{gap:.0} {y}m0 -2l-8 22" stroke="#fff" stroke-width="5"/>"##)
                .expect("writing to a String cannot fail");
        }
        y += ROW_HEIGHT;
    }

    let etcd = LEFT + scale;
    let height = y + 12.0;
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="13" fill="#1f2328">
<rect width="{WIDTH}" height="{height}" fill="#fff"/>
<text x="16" y="26" font-weight="bold">Coracle relative to etcd. Longer is better: more throughput, less latency, less memory.</text>
{shapes}<path d="M{etcd:.0} 56V{y}" stroke="#1f2328" stroke-dasharray="4 3"/>
<text x="{etcd:.0}" y="50" text-anchor="middle">etcd = 1</text>
</svg>
"##
    )
}

/// The factor by which Coracle is better than etcd.
fn advantage(outcome: &Outcome) -> Option<f64> {
    let ratio = median(&outcome.ratios());
    match outcome.row.target() {
        _ if outcome.invalid.is_some() => None,
        Target::AtLeast(_) | Target::None { lower_is_better: false } => Some(ratio),
        Target::AtMost(_) | Target::RoundTrips(_) | Target::None { lower_is_better: true } => {
            Some(ratio.recip())
        }
        Target::Bytes(_) => None,
    }
}
