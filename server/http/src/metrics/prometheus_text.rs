//! Converts a scrape response to the older Prometheus text format. The encoder of `prometheus_client` for that format spells
//! bucket bounds differently, such as `1e-06`, which would start new time series.

use std::fmt::Write as _;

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
    fn prometheus_text_has_total_suffix_and_no_eof() {
        let open = "# HELP a So many.\n# TYPE a counter\na_total 1\n\
            # HELP b_bytes So much.\n# TYPE b_bytes gauge\n# UNIT b_bytes bytes\nb_bytes 2\n# EOF\n";
        assert_eq!(
            to_prometheus_text(open),
            "# HELP a_total So many.\n# TYPE a_total counter\na_total 1\n\
             # HELP b_bytes So much.\n# TYPE b_bytes gauge\nb_bytes 2\n"
        );
    }
}
