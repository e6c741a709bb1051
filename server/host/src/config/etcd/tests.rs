mod strictness;

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::config::{SETTINGS, SettingOrigin};

const PEER_TLS: &str = "--peer-cert-file=p.crt --peer-key-file=p.key --peer-trusted-ca-file=ca.crt";
const CLIENT_TLS: &str = "--listen-client-urls=https://10.0.0.1:2379 --cert-file=s.crt --key-file=s.key";

fn load(line: &str, variables: &[(&str, &str)]) -> Result<Config, String> {
    let words: Vec<_> = line.split_whitespace().map(OsString::from).collect();
    let variables = variables.iter().map(|(name, value)| (name.into(), value.into())).collect();
    Config::from_etcd(&words, variables).map_err(|error| error.to_string())
}

fn load_file(contents: &[u8]) -> Result<Config, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, contents).unwrap();
    load(&format!("--config-file {} --name ignored", file.path().display()), &[])
}

/// Asserts that the settings include those in `expected`, which has words such as `name=a`.
#[track_caller]
fn assert_sets(config: &Config, expected: &str) {
    let values: BTreeMap<_, _> = config.values().into_iter().map(|(it, value, _)| (it.name, value)).collect();
    for (name, value) in expected.split_whitespace().map(|word| word.split_once('=').unwrap()) {
        assert_eq!(values[name], value, "{name}");
    }
}

fn warns(config: &Config, text: &str) -> bool {
    config.warnings().iter().any(|warning| warning.contains(text))
}

#[test]
fn no_flags_give_etcds_defaults_without_warnings() {
    let config = load("", &[]).unwrap();
    assert_sets(
        &config,
        "name=default data=default.etcd listen=127.0.0.1:2379 peer_listen=127.0.0.1:2380 history_age=unlimited
        history_bytes=unlimited etcd_progress_interval=10m election_timeout=500ms log_format=json allowed_host=*",
    );
    assert_eq!(config.warnings(), [""; 0]);
}

#[test]
fn kubeadms_flags_enable_mutual_tls_on_every_port() {
    let line = format!(
        "--advertise-client-urls=https://10.0.0.1:2379 --cert-file=s.crt --client-cert-auth=true --data-dir=/none/etcd
        --experimental-initial-corrupt-check=true --initial-advertise-peer-urls=https://10.0.0.1:2380 --key-file=s.key
        --initial-cluster=cp2=https://10.0.0.2:2380,cp1=https://10.0.0.1:2380 --listen-metrics-urls=http://127.0.0.1:2381
        --listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379 --listen-peer-urls=https://10.0.0.1:2380
        --name=cp1 --peer-client-cert-auth=true --snapshot-count=10000 --trusted-ca-file=ca.crt {PEER_TLS}
        --experimental-watch-progress-notify-interval=5s"
    );
    let config = load(&line, &[]).unwrap();
    assert_sets(
        &config,
        "listen=10.0.0.1:2379 etcd_listen=https://127.0.0.1:2379 metrics_listen=127.0.0.1:2381 tls_cert=s.crt
        tls_client_auth=required tls_client_cn=true peer_tls_ca=ca.crt advertise_peer=10.0.0.1:2380
        initial_cluster=cp1=10.0.0.1:2380,cp2=10.0.0.2:2380 cluster_token=etcd-cluster etcd_progress_interval=5s",
    );
    assert!(warns(&config, "--snapshot-count is ignored"));
    assert!(warns(&config, "--initial-corrupt-check is ignored"));
    let joining = load(&format!("{line} --initial-cluster-state=existing"), &[]).unwrap();
    assert_sets(&joining, "join_peer=10.0.0.2:2380 initial_cluster=");
}

#[test]
fn values_are_converted_from_etcds_units_and_syntax() {
    let tls = |more| format!("{CLIENT_TLS} {more}");
    for (line, expected) in [
        ("-name a -debug".into(), "name=a data=a.etcd log_level=debug"),
        ("--heartbeat-interval 500 --election-timeout 5000".into(), "heartbeat_interval=500ms election_timeout=2.5s request_timeout=15s"),
        ("--heartbeat-interval 1 --election-timeout 5".into(), "heartbeat_interval=10ms election_timeout=50ms"),
        ("--quota-backend-bytes 8589934592".into(), "quota=8GiB"),
        ("--auto-compaction-retention 8".into(), "history_age=8h history_bytes=unlimited"),
        ("--auto-compaction-retention 1h30m".into(), "history_age=1h30m"),
        ("--auto-compaction-retention 0s".into(), "history_age=unlimited"),
        ("--auto-compaction-mode revision --auto-compaction-retention 1000".into(), "history_age=unlimited history_bytes=2GiB"),
        ("--auth-token-ttl 600".into(), "login_ttl=10m"),
        ("--auth-token jwt,pub-key=a,priv-key=b,sign-method=RS256,ttl=1h".into(), "login_ttl=1h"),
        ("--log-level fatal --log-format console".into(), "log_level=error log_format=pretty"),
        ("--listen-client-urls http://[::1]:1/,http://[::1]:1,http://0.0.0.0:2".into(), "listen=0.0.0.0:2 etcd_listen=http://[::1]:1"),
        ("--listen-peer-urls http://10.0.0.1:7001,http://10.0.0.1:2380 --initial-advertise-peer-urls http://a:2380".into(), "peer_listen=10.0.0.1:2380"),
        ("--name a --initial-advertise-peer-urls http://10.0.0.1:1 --initial-cluster a=http://etcd1:1".into(), "advertise_peer=etcd1:1"),
        ("--cert-file=s.crt --key-file=s.key".into(), "tls_cert="),
        (tls("--trusted-ca-file=ca.crt"), "tls_client_auth=required tls_client_cn=false"),
        (tls("--tls-min-version=TLS1.3"), "tls12_ciphers=none"),
        (tls("--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA"), "tls12_ciphers=none"),
        (tls("--cipher-suites=TLS_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305"), "tls12_ciphers=TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"),
    ] {
        let line: String = line;
        assert_sets(&load(&line, &[]).expect(&line), expected);
    }
}

#[test]
fn a_setting_that_cannot_be_honored_is_rejected_by_name() {
    for (line, expected) in [
        ("--auto-tls --listen-client-urls=https://127.0.0.1:1".into(), "--auto-tls is not supported"),
        ("--peer-cert-allowed-cn=a".into(), "--peer-cert-allowed-cn is not supported"),
        ("--tls-max-version=TLS1.2".into(), "--tls-max-version is not supported"),
        ("--force-new-cluster".into(), "coracle recover"),
        ("--discovery-srv=example.com".into(), "--discovery-srv is not supported"),
        ("--listen-metrics-urls=https://127.0.0.1:1".into(), "cannot use TLS"),
        ("--listen-client-urls=https://127.0.0.1:1".into(), "needs --cert-file"),
        ("--listen-client-urls=unix://etcd:0".into(), "with http or https"),
        (format!("{CLIENT_TLS} --client-cert-auth"), "needs --trusted-ca-file"),
        (format!("{CLIENT_TLS} --client-crl-file=a"), "needs --trusted-ca-file"),
        (
            "--listen-peer-urls=https://127.0.0.1:1 --peer-cert-file=a --peer-key-file=b".into(),
            "needs --peer-trusted-ca-file",
        ),
        (format!("--name a --initial-cluster a=https://a:1,b=https://b:1 {PEER_TLS}"), "the same scheme"),
        ("--name c --initial-cluster a=http://a:1,b=http://b:1".into(), "must list this member"),
        ("--initial-cluster-state existing".into(), "lists no other member"),
        ("--client-cert-auth false".into(), "a boolean takes its value after ="),
        ("--client-cert-auth=required".into(), "must be true or false"),
        ("--election-timeout 1s".into(), "must be a whole number"),
        ("--auto-compaction-retention soon1".into(), "from etcd's --auto-compaction-retention"),
        ("--listen 127.0.0.1:1".into(), "--listen is not a flag of etcd"),
        ("--name".into(), "needs a value"),
    ] {
        let line: String = line;
        let error = load(&line, &[]).expect_err(&line);
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn a_plain_port_beside_tls_ports_is_reported() {
    let config =
        load(&format!("{CLIENT_TLS} --listen-client-urls=http://127.0.0.1:1,https://127.0.0.1:2"), &[])
            .unwrap();
    assert_sets(&config, "listen=127.0.0.1:2 etcd_listen=http://127.0.0.1:1");
    assert!(warns(&config, "url=http://127.0.0.1:1"));
}

#[test]
fn flags_override_variables_and_coracle_variables_fill_the_gaps() {
    let variables = [
        ("ETCD_NAME", "a"),
        ("ETCD_DATA_DIR", "\"/none/a\"\r"),
        ("ETCD_PROXY", ""),
        ("ETCD_NAEM", "secret"),
        ("ETCD_SERVICE_HOST", "10.0.0.1"),
        ("CORACLE_DATA", "/none/b"),
        ("CORACLE_HOLD_LEVEL", "true"),
    ];
    let config = load("--name b", &variables).unwrap();
    assert_sets(&config, "name=b data=/none/a hold_level=true");
    let expected =
        ["strips quotes", "ETCD_NAEM is not a setting", "--name differs from the variable ETCD_NAME"];
    assert!(expected.iter().all(|text| warns(&config, text)));
    assert!(!warns(&config, "secret"));
    assert_eq!(config.warnings().len(), expected.len());
}

#[test]
fn a_restart_ignores_the_name_and_the_initial_cluster() {
    let data = tempfile::tempdir().unwrap();
    std::fs::write(data.path().join("IDENTITY"), "").unwrap();
    let line = format!(
        "--data-dir {} --name c --initial-cluster a=http://a:1 --initial-cluster-state existing",
        data.path().display()
    );
    let config = load(&line, &[]).unwrap();
    assert!(!config.joins());
    assert!(!config.is_given("name"));
    assert!(!config.is_given("initial_cluster"));
}

#[test]
fn the_file_replaces_the_flags_in_any_encoding() {
    let yaml = "# A comment\nname: 'é'\ndata-dir:\nlisten-client-urls: https://127.0.0.1:1\nproxy: 'off'\nlog-outputs: [stderr]\n\
        auto-compaction-retention: \"1\"\nwatch-progress-notify-interval: 5000000000\ncolour:\n  of: red\n\
        client-transport-security:\n  cert-file: s.crt\n  key-file: s.key\n  client-cert-auth: yes\n  trusted-ca-file: ca.crt\n  auto-tls: false\n\
        peer-transport-security:\n  cert-file:\n  allowed-cn:\n";
    let utf16: Vec<u8> =
        "\u{feff}".encode_utf16().chain(yaml.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    for bytes in [yaml.into(), format!("\u{feff}{}", yaml.replace('\n', "\r\n")).into_bytes(), utf16] {
        let config = load_file(&bytes).unwrap();
        assert_sets(
            &config,
            "name=é data=é.etcd tls_client_cn=true history_age=1h etcd_progress_interval=5s",
        );
        assert!(warns(&config, "--name is ignored, because"));
        assert!(warns(&config, "key=\"colour\""));
    }
    assert_sets(
        &load_file(br#"{"name": "a", "quota-backend-bytes": 1048576}"#).unwrap(),
        "name=a quota=1MiB",
    );
}

#[test]
fn a_file_that_would_be_misread_is_rejected() {
    for (yaml, expected) in [
        ("peer-transport-security:\n  allowed-cn: [a]\n", "--peer-cert-allowed-cn is not supported"),
        (
            "peer-transport-security:\n  auto-tls: true\nlisten-peer-urls: https://127.0.0.1:1",
            "--peer-auto-tls is not supported",
        ),
        ("client-transport-security: true\n", "wrong type"),
        ("name:\n  first: a\n", "wrong type"),
        ("---\n---\nname: b\n", "only the first YAML document"),
        ("ETCD_NAME=a\n", "expected YAML lines"),
    ] {
        let error = load_file(yaml.as_bytes()).expect_err(yaml);
        assert!(error.contains(expected), "{yaml}: {error}");
    }
}

#[test]
fn serve_names_the_counterparts_of_etcds_variables_and_keys() {
    let config = Config::load([], [("ETCD_QUOTA_BACKEND_BYTES".into(), "1".into())], None).unwrap();
    assert!(
        warns(&config, "ETCD_QUOTA_BACKEND_BYTES is ignored: use CORACLE_QUOTA"),
        "{:?}",
        config.warnings()
    );
    assert!(config.values().iter().all(|(_, _, origin)| **origin == SettingOrigin::Default));
    let file = tempfile::NamedTempFile::new().unwrap();
    for (text, expected) in
        [("key-file = 'a'", "use tls_key"), ("data-dir: /a\n", "coracle etcd --config-file")]
    {
        std::fs::write(&file, text).unwrap();
        let error = Config::load([], [], Some(file.path())).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_table_lists_each_flag_once_and_only_real_settings() {
    let mut seen = std::collections::BTreeSet::new();
    for row in FLAGS {
        assert!(row.names().all(|name| seen.insert(name)), "{row:?}");
        if let Effect::Sets(settings) = row.effect {
            assert!(
                settings.iter().all(|name| *name == "config" || SETTINGS.iter().any(|it| it.name == *name)),
                "{row:?}"
            );
        }
    }
}

proptest! {
    #[test]
    fn arbitrary_values_never_panic(
        given in prop::collection::vec(
            (
                prop::sample::select(FLAGS.iter().filter(|it| matches!(it.effect, Effect::Sets(_))).flat_map(EtcdFlags::names).collect::<Vec<_>>()),
                "(a=)?(https?://)?(127.0.0.1|\\[::1\\])?[:,=/é]{0,2}-?[0-9]{0,20}(ms|h)?|true|existing|revision",
            ),
            0..4,
        ),
    ) {
        let words: Vec<_> = given.iter().map(|(name, value)| format!("--{name}={value}").into()).collect();
        let _ = input::EtcdInput::read(&words, &[]).and_then(translate::translate);
    }
}
