//! Passes values that are read during a scrape to the encoder of `prometheus_client`, with one call per metric.

use std::fmt;
use std::time::Duration;

use coracle_raft::storage::wal::Histogram;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeCounterValue, EncodeGaugeValue, EncodeLabelSet, MetricEncoder, NoLabelSet,
};
use prometheus_client::metrics::MetricType;

/// Makes a [`Collector`] of a function that writes samples.
pub fn collector(
    write: impl Fn(&mut Samples<'_>) -> fmt::Result + Send + Sync + 'static,
) -> Box<dyn Collector> {
    Box::new(FnCollector(write))
}

struct FnCollector<F>(F);

impl<F: Fn(&mut Samples<'_>) -> fmt::Result + Send + Sync + 'static> Collector for FnCollector<F> {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.0(&mut Samples(encoder))
    }
}

impl<F> fmt::Debug for FnCollector<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FnCollector").finish_non_exhaustive()
    }
}

/// The metrics of one scrape. Names are given without the registry's prefix, counters without `_total`, and help texts without
/// their final period.
pub struct Samples<'a>(DescriptorEncoder<'a>);

impl Samples<'_> {
    pub fn gauge(&mut self, name: &str, help: &str, value: impl EncodeGaugeValue) -> fmt::Result {
        self.optional_gauge(name, help, Some(value))
    }

    pub fn flag(&mut self, name: &str, help: &str, value: bool) -> fmt::Result {
        self.gauge(name, help, u32::from(value))
    }

    /// Writes a gauge that has no sample if its value is unknown.
    pub fn optional_gauge(
        &mut self,
        name: &str,
        help: &str,
        value: Option<impl EncodeGaugeValue>,
    ) -> fmt::Result {
        let mut metric = self.describe(name, help, MetricType::Gauge)?;
        value.map_or(Ok(()), |value| metric.encode_gauge(&value))
    }

    /// Writes a gauge with one sample per label set.
    pub fn gauges(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (impl EncodeLabelSet, impl EncodeGaugeValue)>,
    ) -> fmt::Result {
        let mut metric = self.describe(name, help, MetricType::Gauge)?;
        values.into_iter().try_for_each(|(labels, value)| metric.encode_family(&labels)?.encode_gauge(&value))
    }

    pub fn counter(&mut self, name: &str, help: &str, value: impl EncodeCounterValue + Copy) -> fmt::Result {
        self.describe(name, help, MetricType::Counter)?.encode_counter::<NoLabelSet, _, f64>(&value, None)
    }

    /// Writes a counter with one sample per label set.
    pub fn counters(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (impl EncodeLabelSet, u64)>,
    ) -> fmt::Result {
        let mut metric = self.describe(name, help, MetricType::Counter)?;
        values.into_iter().try_for_each(|(labels, value)| {
            metric.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&value, None)
        })
    }

    /// Writes a histogram of microseconds, converted to seconds.
    pub fn histogram(&mut self, name: &str, help: &str, micros: &Histogram) -> fmt::Result {
        encode_histogram(&mut self.describe(name, help, MetricType::Histogram)?, micros)
    }

    /// Writes one histogram of microseconds per label set, converted to seconds.
    pub fn histograms<'h>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (impl EncodeLabelSet, &'h Histogram)>,
    ) -> fmt::Result {
        let mut metric = self.describe(name, help, MetricType::Histogram)?;
        values
            .into_iter()
            .try_for_each(|(labels, micros)| encode_histogram(&mut metric.encode_family(&labels)?, micros))
    }

    fn describe<'s>(
        &'s mut self,
        name: &'s str,
        help: &str,
        kind: MetricType,
    ) -> Result<MetricEncoder<'s>, fmt::Error> {
        // A registry adds the period to the help texts of its own metrics, but not to those of a collector.
        self.0.encode_descriptor(name, &format!("{help}."), None, kind)
    }
}

fn encode_histogram(metric: &mut MetricEncoder<'_>, micros: &Histogram) -> fmt::Result {
    let in_seconds = |bound| if bound == u64::MAX { f64::INFINITY } else { seconds(bound) };
    let buckets: Vec<_> = micros.buckets().map(|(bound, count)| (in_seconds(bound), count)).collect();
    // Summed from the copy, so that it equals the `+Inf` bucket even while the histogram is updated.
    let count = buckets.iter().map(|(_, count)| count).sum();
    metric.encode_histogram::<NoLabelSet>(seconds(micros.sum()), count, &buckets, None)
}

pub fn seconds(micros: u64) -> f64 {
    Duration::from_micros(micros).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode_registry;
    use prometheus_client::registry::Registry;

    use super::*;

    fn text(write: fn(&mut Samples<'_>) -> fmt::Result) -> String {
        let mut registry = Registry::with_prefix("coracle");
        let mut text = String::new();
        registry.register_collector(collector(write));
        encode_registry(&mut text, &registry).unwrap();
        text
    }

    #[test]
    fn counters_have_a_prefix_a_suffix_and_a_help_sentence() {
        assert_eq!(
            text(|page| page.counter("a", "So many", 1_u64)),
            "# HELP coracle_a So many.\n# TYPE coracle_a counter\ncoracle_a_total 1\n"
        );
    }

    #[test]
    fn label_values_are_escaped() {
        let text = text(|page| page.gauges("a", "A", [([("a", "x\"} 1\n# \\"), ("b", "é")], 2_u64)]));
        assert_eq!(text.lines().last(), Some(r#"coracle_a{a="x\"} 1\n# \\",b="é"} 2"#));
    }

    /// Another spelling of `le` would be another time series.
    #[test]
    fn bucket_bounds_are_plain_decimals() {
        let text = text(|page| page.histogram("a", "A", &Histogram::default()));
        for (bound, _) in Histogram::default().buckets() {
            let bound = if bound == u64::MAX { "+Inf".to_owned() } else { seconds(bound).to_string() };
            assert!(text.contains(&format!("coracle_a_bucket{{le=\"{bound}\"}} 0\n")), "{bound}: {text}");
        }
    }
}
