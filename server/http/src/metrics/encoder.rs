//! Writes metrics in the `OpenMetrics` text format, and converts them to the older Prometheus text format.

use std::fmt::{Display, Write as _};
use std::time::Duration;

use coracle_raft::storage::wal::Histogram;

/// Appends metrics to a scrape response. Names are given without `coracle_`, and counters without `_total`.
pub struct MetricsEncoder(pub String);

impl MetricsEncoder {
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.gauges(name, help, [(String::new(), value)]);
    }

    pub fn flag(&mut self, name: &str, help: &str, is_so: bool) {
        self.gauge(name, help, u8::from(is_so));
    }

    /// Writes a gauge that has no sample if its value is unknown.
    pub fn optional_gauge(&mut self, name: &str, help: &str, value: Option<impl Display>) {
        self.gauges(name, help, value.map(|value| (String::new(), value)));
    }

    /// Writes a gauge with one sample per label set. Format the labels with [`labels`].
    pub fn gauges(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (String, impl Display)>,
    ) {
        self.head(name, help, "gauge");
        for (labels, value) in values {
            let _ = writeln!(self.0, "coracle_{name}{labels} {value}");
        }
    }

    pub fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.counters(name, help, [(String::new(), value)]);
    }

    /// Writes a counter with one sample per label set. Format the labels with [`labels`].
    pub fn counters(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (String, impl Display)>,
    ) {
        self.head(name, help, "counter");
        for (labels, value) in values {
            let _ = writeln!(self.0, "coracle_{name}_total{labels} {value}");
        }
    }

    /// Writes a histogram of microseconds, converted to seconds.
    pub fn histogram(&mut self, name: &str, help: &str, micros: &Histogram) {
        self.head(name, help, "histogram");
        let mut count = 0;
        for (bound, within) in micros.buckets() {
            count += within;
            let bound = if bound == u64::MAX { "+Inf".to_owned() } else { seconds(bound).to_string() };
            let _ = writeln!(self.0, "coracle_{name}_bucket{{le=\"{bound}\"}} {count}");
        }
        let _ =
            writeln!(self.0, "coracle_{name}_sum {}\ncoracle_{name}_count {count}", seconds(micros.sum()));
    }

    fn head(&mut self, name: &str, help: &str, kind: &str) {
        let _ = writeln!(self.0, "# HELP coracle_{name} {help}.\n# TYPE coracle_{name} {kind}");
    }
}

pub fn seconds(micros: u64) -> f64 {
    Duration::from_micros(micros).as_secs_f64()
}

/// Formats `{name="value",…}`, escaping the values.
pub fn labels(pairs: &[(&str, &str)]) -> String {
    let pair = |(name, value): &(&str, &str)| {
        format!("{name}=\"{}\"", value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"))
    };
    format!("{{{}}}", pairs.iter().map(pair).collect::<Vec<_>>().join(","))
}

/// Converts `OpenMetrics` text to the text format 0.0.4, in which a counter's `HELP` and `TYPE` lines include `_total`.
pub fn to_prometheus_text(open: &str) -> String {
    let mut text = String::with_capacity(open.len());
    let mut help = "";
    for line in open.split_terminator('\n') {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            help = rest.split_once(' ').unwrap_or_default().1;
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' '))
        {
            let end = if kind == "counter" { "_total" } else { "" };
            let _ = writeln!(text, "# HELP {name}{end} {help}\n# TYPE {name}{end} {kind}");
        } else if !line.starts_with('#') {
            text.extend([line, "\n"]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_are_escaped() {
        assert_eq!(labels(&[("a", "x\"} 1\n# \\"), ("b", "é")]), r#"{a="x\"} 1\n# \\",b="é"}"#);
    }

    #[test]
    fn prometheus_text_has_total_suffix_and_no_eof() {
        let mut page = MetricsEncoder(String::new());
        page.counter("a", "So many", 1);
        page.gauge("b", "So much", 2);
        assert_eq!(
            to_prometheus_text(&(page.0 + "# UNIT coracle_b bytes\n# EOF\n")),
            "# HELP coracle_a_total So many.\n# TYPE coracle_a_total counter\ncoracle_a_total 1\n\
             # HELP coracle_b So much.\n# TYPE coracle_b gauge\ncoracle_b 2\n"
        );
    }
}
