//! Checks the files in `deploy/monitoring` and the monitoring documentation against the metrics that nodes serve, and
//! against a real Prometheus.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use coracle_test_support::{ports, skip, wait};
use coracle_tests::certificates::TestCa;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use serde_json::Value;

use super::{Samples, at, open_port};

const PAGE: &str = include_str!("../../../docs/operations/monitoring.md");
const METRICS_PAGE: &str = include_str!("../../../docs/reference/metrics.md");
const ALERTS_PAGE: &str = include_str!("../../../docs/operations/alerts.md");
const ALERTS: &str = include_str!("../../../deploy/monitoring/alerts.yml");
const ALERT_TESTS: &str = include_str!("../../../deploy/monitoring/alerts.test.yml");
const CONFIGURATION: &str = include_str!("../../../deploy/monitoring/prometheus.yml");
const DASHBOARD: &str = include_str!("../../../deploy/monitoring/dashboard.json");

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/monitoring")
}

/// Reports a skipped test if the program is missing.
fn is_installed(program: &str) -> bool {
    let is_there = Command::new(program).arg("--version").output().is_ok();
    if !is_there {
        skip::missing(program);
    }
    is_there
}

fn promtool(arguments: &[&str], input: Stdio) {
    let output = Command::new("promtool").current_dir(folder()).args(arguments).stdin(input).output();
    let output = output.expect("promtool");
    let printed = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "promtool {arguments:?}: {}", String::from_utf8_lossy(&printed));
}

/// Returns the metric names in a text, without histogram suffixes such as `_bucket`.
fn named(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names = words.filter(|word| word.strip_prefix("coracle_").is_some_and(|rest| !rest.is_empty()));
    let endings = ["_bucket", "_sum", "_count"];
    names.map(|name| endings.iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name)).collect()
}

fn alerts() -> Vec<&'static str> {
    ALERTS.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect()
}

/// Starts nodes that have data for every metric, and returns them with their metrics addresses.
async fn in_use(count: usize) -> (Cluster, Vec<String>) {
    let mut cluster = Cluster::prepare(count);
    let ca = TestCa::new(&cluster.folder().join("ca"), "ours");
    let list = ca.revoke(&[]);
    let token_file = cluster.folder().join("metrics.token");
    std::fs::write(&token_file, "\u{feff}scraper\r\n").expect("written");
    let mut addresses = Vec::new();
    for node in &mut cluster.nodes {
        let identity = ca.issue(&node.name);
        for (flag, file) in [("cert", identity.certificate), ("key", identity.key), ("ca", ca.file())] {
            node.add_args(&[format!("--peer-tls-{flag}={}", file.display())]);
        }
        node.add_args(&[format!("--peer-tls-crl={}", list.display())]);
        node.add_args(&["--checkpoint-interval", "1s", "--dns-listen", "0"]);
        node.add_args(&[format!("--metrics-token-file={}", token_file.display())]);
        node.add_args(&[format!("--snapshot-dir={}-backups", node.data().display())]);
        addresses.push(open_port(node));
        node.start();
    }
    cluster.ready().await;
    for path in ["/v1/queues/a%22%7D%5C%20%C3%A9/messages", "/v1/locks/a/acquire?ttl=10m"] {
        wait::until(path, || async {
            let reply = cluster.nodes[0].http().post(path, "").send().await?;
            ensure!(reply.status < 300 || reply.status == 409, "{reply:?}");
            Ok(())
        })
        .await;
    }

    let http = cluster.nodes[0].http();
    http.put("/v1/topics/t/subscriptions/s", "{}").expect_success().await;
    http.post("/v1/topics/t/messages", "x").expect_success().await;
    (cluster, addresses)
}

#[tokio::test]
async fn every_metric_is_documented_and_every_cited_metric_exists() {
    let (cluster, _) = in_use(1).await;
    let reply = cluster.nodes[0].http().get("/metrics").header("accept", "text/plain").expect(200).await;
    assert!(reply.header("content-type").starts_with("text/plain; version=0.0.4"));
    let text = reply.text();
    let served: BTreeSet<&str> =
        text.lines().filter(|line| line.starts_with("# TYPE")).flat_map(named).collect();
    let rows: Vec<Vec<&str>> = METRICS_PAGE
        .lines()
        .filter(|line| line.starts_with("| `coracle_"))
        .map(|row| row.split('|').collect())
        .collect();
    let listed: BTreeSet<&str> = rows.iter().flat_map(|row| named(row[1])).collect();
    assert_eq!(served.symmetric_difference(&listed).collect::<Vec<_>>(), [&""; 0]);

    for (name, labels) in text.lines().filter_map(|line| line.strip_prefix("coracle_")?.split_once('{')) {
        let name = format!("coracle_{name}");
        let row = rows.iter().find(|row| named(row[1]).is_superset(&named(&name))).expect("a row");
        let labels = labels.split("\",").filter_map(|pair| Some(pair.split_once("=\"")?.0));
        let labels: Vec<&str> = labels.filter(|label| *label != "le").collect();
        assert_eq!(row[2].split('`').skip(1).step_by(2).collect::<Vec<_>>(), labels, "{name}");
    }
    let (prose, _) = PAGE.split_once("\n## Logs\n").expect("a section about logs");
    for text in [prose, METRICS_PAGE, ALERTS_PAGE, ALERTS, ALERT_TESTS, DASHBOARD] {
        assert_eq!(named(text).difference(&served).collect::<Vec<_>>(), [&""; 0]);
    }
}

#[test]
fn each_alert_has_its_section_and_is_tested_quiet_and_firing() {
    let sections = ALERTS_PAGE
        .lines()
        .filter_map(|line| line.strip_prefix("### ").filter(|it| it.starts_with("Coracle")));
    assert_eq!(sections.collect::<Vec<_>>(), alerts());
    for (alert, rule) in alerts().into_iter().zip(ALERTS.split("- alert: ").skip(1)) {
        let is_critical = ALERTS_PAGE.contains(&format!("### {alert}\n\nCritical: "));
        assert_eq!(is_critical, rule.contains("severity: critical"), "{alert}");
        let is_quiet =
            |line: &str| line.contains(&format!("alertname: {alert},")) && line.contains("exp_alerts: []");
        assert!(ALERT_TESTS.lines().any(is_quiet), "{alert} is never quiet");
        assert!(ALERT_TESTS.contains(&format!("- alertname: {alert}\n")), "{alert} never fires");
    }
}

#[test]
fn no_alert_merges_namespaces() {
    for labels in ALERTS.split(" by (").skip(1).chain(ALERTS.split(" on (").skip(1)) {
        assert!(labels.starts_with("namespace, job"), "{labels:.60}");
    }
}

#[test]
fn promtool_accepts_the_config_and_alert_tests() {
    if is_installed("promtool") {
        promtool(&["check", "config", "--syntax-only", "prometheus.yml"], Stdio::null());
        promtool(&["test", "rules", "alerts.test.yml"], Stdio::null());
    }
}

/// Starts Prometheus with the shipped configuration, changing only the targets and the intervals.
fn start(folder: &Path, targets: &[String]) -> (tokio::process::Child, HttpClient) {
    let (before, rest) = CONFIGURATION.split_once("targets: ").expect("targets");
    let (_, after) = rest.split_once('\n').expect("further lines");
    let configuration = format!("{}targets: {targets:?}\n{after}", before.replace("15s", "2s"));
    std::fs::write(folder.join("metrics.token"), "scraper\n").expect("written");
    std::fs::write(folder.join("prometheus.yml"), configuration).expect("written");
    std::fs::write(folder.join("alerts.yml"), ALERTS).expect("written");
    let address = format!("127.0.0.1:{}", ports::reserve());
    let mut command = tokio::process::Command::new("prometheus");
    command.current_dir(folder).kill_on_drop(true).arg(format!("--web.listen-address={address}"));
    command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=prometheus", "--log.level=error"]);
    (command.spawn().expect("prometheus"), at(&address))
}

/// Returns the series for a query. There must be at least one, and each must have a numeric value.
async fn answer(prometheus: &HttpClient, query: &str) -> Result<Vec<Value>> {
    let mut url = reqwest::Url::parse(prometheus.base())?;
    url.query_pairs_mut().append_pair("query", query);
    let reply = prometheus.get(&format!("/api/v1/query?{}", url.query().unwrap_or_default())).send().await?;
    ensure!(reply.status == 200, "{}", reply.text());
    let series = reply.json()["data"]["result"].as_array().cloned().unwrap_or_default();
    ensure!(series.iter().any(|one| one["value"][1] != "NaN"), "{}", reply.text());
    Ok(series)
}

/// Each query as Grafana would send it, with the labels that its legend shows.
fn queries() -> Vec<(String, Vec<String>)> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).expect("JSON");
    let panels =
        dashboard["panels"].as_array().expect("panels").iter().filter(|panel| panel["type"] != "row");
    let query = |target: &Value| {
        let query = target["expr"].as_str().expect("a query");
        let query =
            query.replace("$job", "coracle").replace("$instance", ".*").replace("$__rate_interval", "1m");
        let legend = target["legendFormat"].as_str().unwrap_or_default().split("{{").skip(1);
        (query, legend.filter_map(|rest| Some(rest.split_once("}}")?.0.to_owned())).collect())
    };
    panels.flat_map(|panel| panel["targets"].as_array().expect("targets")).map(query).collect()
}

#[tokio::test]
async fn prometheus_answers_each_query_of_the_dashboard_with_authentication_and_notices_a_dead_member() {
    if !is_installed("prometheus") || !is_installed("promtool") {
        return;
    }
    let (mut cluster, addresses) = in_use(3).await;
    let dead = cluster.follower().await;
    let http = cluster.nodes[0].http().clone();
    let token = format!("cor_{}", "a".repeat(43));
    http.post("/v1/auth/init", format!(r#"{{"token":"{token}"}}"#)).expect_success().await;
    let admin = format!("Bearer {token}");
    let folder = cluster.folder().join("scraper");
    std::fs::create_dir(&folder).expect("created");
    let (mut running, prometheus) = start(&folder, &addresses);
    let queries = queries();
    assert_eq!(queries.len(), DASHBOARD.matches("\"expr\"").count());
    for (query, legend) in [("count(up == 1) == 3".to_owned(), Vec::new())].into_iter().chain(queries) {
        let series = wait::until(&query, || async {
            // Rates and quantiles need something to happen.
            http.put("/v1/kv/a", "x").header("authorization", &admin).send().await?;
            answer(&prometheus, &query).await
        })
        .await;
        assert!(legend.iter().all(|label| series[0]["metric"][label].is_string()), "{query}: {series:?}");
    }
    let queues = answer(&prometheus, "coracle_named_queue_oldest_seconds").await.expect("a queue");
    assert_eq!(queues[0]["metric"]["queue"], "a\"}\\ é");

    for address in &addresses {
        Samples::wait_for(&at(address), "it has the queue", |it| it.is("queues", 1)).await;
        let scrape =
            |token| at(address).get("/metrics").header("authorization", token).header("accept", "text/plain");
        for token in ["", "Bearer ", "Bearer other", &admin] {
            assert!(!scrape(token).expect(200).await.text().contains("\ncoracle_named_"), "{token}");
        }
        let scraped = scrape("Bearer scraper").expect(200).await;
        let file = cluster.folder().join("scraped");
        std::fs::write(&file, scraped.body).expect("written");
        promtool(&["check", "metrics"], std::fs::File::open(file).expect("a file").into());
    }

    cluster.nodes[dead].kill9();
    for (alert, label, value) in [
        ("CoracleMemberDown", "name", &cluster.nodes[dead].name),
        ("CoracleNodeDown", "instance", &addresses[dead]),
    ] {
        let query = format!("ALERTS{{alertname=\"{alert}\", {label}=\"{value}\"}}");
        wait::until(&query, || answer(&prometheus, &query)).await;
    }
    wait::until("each rule is loaded and was evaluated", || async {
        let groups = prometheus.get("/api/v1/rules").send().await?.json()["data"]["groups"].take();
        let rules =
            groups.as_array().into_iter().flatten().filter_map(|group| group["rules"].as_array()).flatten();
        let sound: BTreeSet<_> =
            rules.filter(|rule| rule["health"] == "ok").filter_map(|rule| rule["name"].as_str()).collect();
        ensure!(sound == alerts().into_iter().collect(), "{groups}");
        Ok(())
    })
    .await;
    running.kill().await.expect("the process can be stopped");
}
