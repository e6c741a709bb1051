use super::*;

fn pairs<T: From<String>>(pairs: &[(&str, &str)]) -> Vec<(T, T)> {
    pairs.iter().map(|(a, b)| ((*a).to_owned().into(), (*b).to_owned().into())).collect()
}

fn load(flags: &[(&str, &str)], env: &[(&str, &str)], file: Option<&str>) -> Result<Config, ConfigError> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("coracle.toml");
    if let Some(text) = file {
        std::fs::write(&path, text).unwrap();
    }
    Config::load(pairs(flags), pairs(env), file.map(|_| path.as_path()))
}

#[test]
fn layers_merge_setting_by_setting_and_remember_their_origin() {
    let config = load(
        &[("name", "from-flag")],
        &[("CORACLE_NAME", "from-env"), ("CORACLE_QUOTA", "1GiB"), ("CORACLE_PORT", "tcp://10.0.0.1:7070")],
        Some("name = 'from-file'\nquota = '1MiB'\nhistory_count = 7\nallowed_host = ['a', 'b']\n"),
    )
    .unwrap();
    assert_eq!(
        (config.name.as_str(), config.quota.0, config.history_count.unwrap_or(0)),
        ("from-flag", 1 << 30, 7)
    );
    assert_eq!(config.allowed_host, ["a", "b"].map(|name| name.parse().unwrap()));
    assert_eq!(config.listen.to_string(), "127.0.0.1:7070");
    let displayed: Vec<_> = config
        .values()
        .into_iter()
        .filter(|(s, ..)| ["name", "quota", "history_count", "listen"].contains(&s.name))
        .map(|(s, value, origin)| {
            format!("{} {value} {}", s.name, origin.to_string().split(' ').next().unwrap())
        })
        .collect();
    assert_eq!(
        displayed,
        [
            "name from-flag flag",
            "listen 127.0.0.1:7070 default",
            "quota 1GiB environment",
            "history_count 7 file"
        ]
    );
}

#[test]
fn every_default_is_valid_and_shown_as_written() {
    let config = Config::default();
    config.check().unwrap();
    for (setting, value, origin) in config.values() {
        assert_eq!((value.as_str(), origin), (setting.default, &SettingOrigin::Default), "{}", setting.name);
    }
}

#[test]
fn an_explicit_quota_counts_as_given() {
    assert!(!load(&[("name", "a")], &[], None).unwrap().is_given("quota"));
    assert!(load(&[("quota", "2GiB")], &[], None).unwrap().is_given("quota"), "the same as the default");
    assert!(load(&[], &[], Some("quota = '1GiB'")).unwrap().is_given("quota"));
}

#[test]
fn etcd_history_presets_the_unset_history_settings() {
    let config = load(&[("history_count", "7")], &[("CORACLE_ETCD_HISTORY", "true")], None).unwrap();
    let of_history = config.values().into_iter().filter(|(setting, ..)| setting.name.starts_with("history_"));
    let lines: Vec<_> = of_history.map(|(_, value, origin)| format!("{value} {origin}")).collect();
    assert_eq!(
        lines,
        [
            "unlimited preset of --etcd-history",
            "7 flag",
            "unlimited preset of --etcd-history",
            "4MiB default"
        ]
    );
    assert!(config.is_given("history_age"));
}

#[test]
fn errors_name_the_setting() {
    for (flags, file, expect) in [
        (
            &[("whatch", "1")][..],
            None,
            "unknown setting in flag: `coracle serve --help` lists all settings name=whatch",
        ),
        (&[], Some("lsten = '1'"), "the closest match is listen name=lsten"),
        (&[], Some("[server]\nname = 'a'"), "no sections"),
        (&[], Some("data = ['a', 'b']"), "not a list"),
        (&[], Some("peer-listen = 1\npeer_listen = 2"), "given twice"),
        (&[], Some("listen = [1.5]"), "a number, a boolean or a list of strings name=listen"),
        (&[], Some("listen = "), "invalid configuration file"),
        (&[("listen", "here")], None, "bad value for listen from flag: not an address"),
        (&[("quota", "-1")], None, "bad value for quota"),
        (&[("history_age", "1 month")], None, "bad value for history_age"),
        (&[("tls_cert", "a.pem")], None, "tls_cert and tls_key must be set together"),
        (&[("tls_client_auth", "required")], None, "tls_client_auth needs"),
        (&[("peer_tls_ca", "a.pem")], None, "must be set together"),
        (&[("peer_tls_crl", "a.crl")], None, "peer_tls_crl needs"),
        (&[("tls_client_crl", "a.crl")], None, "tls_client_crl needs"),
        (&[("initial_cluster", "n1=a:1"), ("join", "http://x")], None, "--name is required"),
        (&[("auto_replace", "true")], None, "requires --join"),
        (&[("initial_cluster", "n2=a:1,n3=b:1")], None, "does not list this node name=n1"),
        (&[("initial_cluster", "n1=a:1,n1=b:1")], None, "listed twice"),
        (&[("initial_cluster", "n1=a")], None, "expected NAME=HOST:PORT"),
        (&[("max_value", "2MiB")], None, "max_value exceeds its limit"),
        (&[("data", "")], None, "bad value for data"),
    ] {
        let error = load(flags, &[], file).expect_err(expect).to_string();
        assert!(error.contains(expect), "{error} should contain {expect}");
    }
}

#[test]
fn a_decimal_number_needs_no_quotes() {
    let values = |file| {
        let config = load(&[], &[], Some(file)).unwrap();
        config.values().into_iter().map(|(_, value, _)| value).collect::<Vec<_>>()
    };
    assert_eq!(values("otlp_sample = 0.25\nname = 1.10"), values("otlp_sample = '0.25'\nname = '1.10'"));
}

#[test]
fn a_missing_file_is_named() {
    let error = Config::load([], pairs(&[("CORACLE_CONFIG", "/nowhere/c.toml")]), None).unwrap_err();
    assert!(error.to_string().contains("path=/nowhere/c.toml"), "{error}");
}

fn shown(config: &Config, name: &str) -> String {
    config.values().into_iter().find(|(setting, ..)| setting.name == name).unwrap().1
}

#[test]
fn unambiguous_spellings_are_accepted() {
    for (name, text, normalized) in [
        ("data", "\"/srv/my data\"\r", "/srv/my data"),
        ("data", "/srv/it's~", "/srv/it's~"),
        ("tls_client_ca", "\"\"", ""),
        ("name", "'db1'", "db1"),
        ("cluster_token", "\u{feff}blue\r\n", "blue"),
        ("listen", "localhost:80", "127.0.0.1:80"),
        ("listen", "80", "127.0.0.1:80"),
        ("peer_listen", ":81", "0.0.0.0:81"),
        ("advertise_url", "db1:7070", "http://db1:7070"),
        ("advertise_url", "https://[::1]/coracle", "https://[::1]/coracle"),
        ("initial_cluster", "n1=a_b.:1, n 2=[::1]:2,\n n3=::1:3,", "n1=a_b.:1,n 2=[::1]:2,n3=::1:3"),
        ("quota", "\"2Gi\"", "2GiB"),
        ("history_count", "1_000_000", "1000000"),
        ("learner", "No", "false"),
        ("log_format", "JSON", "json"),
        ("log_level", "WARNING", "warn"),
    ] {
        assert_eq!(shown(&load(&[(name, text)], &[], None).expect(text), name), normalized);
    }
    let data = load(&[], &[], Some("data = '~/coracle'")).ok().map(|config| config.data);
    assert_eq!(data, std::env::home_dir().map(|identity| identity.join("coracle")));
    let tls = [("advertise_url", "db1:7070"), ("tls_cert", "c"), ("tls_key", "k")];
    assert_eq!(load(&tls, &[], None).unwrap().advertise_url.unwrap(), "https://db1:7070");
}

#[test]
fn misleading_spellings_are_rejected_with_advice() {
    for (name, text, advice) in [
        ("initial_cluster", "n1=a:1;n2=b:1", "write n1=a:1,n2=b:1"),
        ("initial_cluster", "n1=a:1 n2=b:1", "write n1=a:1,n2=b:1"),
        ("initial_cluster", "n1=a:1\nn2 = b:1", "write n1=a:1,n2=b:1"),
        ("initial_cluster", "n1=http://a:1,n2=https://b:1/", "write n1=a:1,n2=b:1"),
        ("initial_cluster", "n1=10.0.0.300:1", "NAME=HOST:PORT"),
        ("join", "http://a:1/ http://b:1/", "commas"),
        ("join", "7070", "http://10.0.0.1:7070"),
        ("listen", "*:80", "0.0.0.0:80"),
        ("listen", "http://0.0.0.0:80", "write 0.0.0.0:80"),
        ("listen", "::1", "[::]:7070"),
        ("advertise_url", "db1", "scheme and port"),
        ("advertise_url", "http://db1:7070/v1/", "without /v1"),
        ("advertise_peer", "db1", "HOST:PORT"),
        ("data", "$HOME/data", "variables"),
        ("data", "~somebody/data", "full path"),
        ("data", "\"/data", "quotes"),
        ("data", "--learner", "a flag"),
        ("name", "a\tb", "tab"),
        ("request_timeout", "0", "greater than 0"),
        ("max_connections", "0", "greater than 0"),
        ("history_count", "1,000", "whole number"),
        ("segment_bytes", "10MB", "4KiB"),
        ("log_level", "inof", "info"),
        ("log_level", "info,openraft=loud", "debug"),
    ] {
        let error = load(&[(name, text)], &[], None).expect_err(text).to_string();
        assert!(error.starts_with(&format!("bad value for {name}")), "{error}");
        assert!(error.contains(advice), "{error}");
    }
}

#[test]
fn files_may_have_any_encoding_and_line_ending() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for end in ["\n", "\r\n", "\r"] {
        let text = format!("\u{feff}# ours{end}peer-listen = 81{end}name = 'café'{end}");
        for bytes in [text.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.into_bytes()] {
            std::fs::write(&file, bytes).unwrap();
            let config = Config::load([], [], Some(file.path())).unwrap();
            assert_eq!((config.peer_listen.port(), config.name.as_str()), (81, "café"));
        }
    }
}

#[test]
fn a_non_utf8_variable_is_rejected_unless_overridden() {
    use std::os::unix::ffi::OsStringExt;
    let latin = || [("CORACLE_DATA".into(), OsString::from_vec(b"/srv/caf\xe9".to_vec()))];
    let error = Config::load([], latin(), None).unwrap_err().to_string();
    assert!(error.contains("CORACLE_DATA: not UTF-8"), "{error}");
    Config::load(pairs(&[("data", "d")]), latin(), None).unwrap();
}

#[test]
fn ineffective_settings_cause_warnings() {
    let warned = |name, value| load(&[], &[(name, value)], None).unwrap().warnings().join("\n");
    for (name, value, message) in [
        ("CORACLE_QOUTA", "1g", "closest match is CORACLE_QUOTA"),
        ("coracle_quota", "1g", "closest match is CORACLE_QUOTA"),
        ("CORACEL_QUOTA", "1g", "closest match is CORACLE_QUOTA"),
        ("CORACLE_DATA_DIR", "d", "closest match is CORACLE_DATA"),
        ("CORACLE_PORT", "80", "closest match is CORACLE_LISTEN"),
        ("CORACLE_CLUSTER_TOKEN", "blue", "does nothing"),
        ("CORACLE_INITIAL_CLUSTER", "n1=0.0.0.0:7071", "other machines cannot reach"),
        ("CORACLE_QUOTA", "512", "write a unit"),
        ("CORACLE_MAX_STREAMS", "0", "means none"),
        ("CORACLE_LOG_LEVEL", "opnraft=debug", "openraft"),
        ("CORACLE_ADVERTISE_URL", "0.0.0.0:7070", "other machines cannot reach"),
    ] {
        assert!(warned(name, value).contains(message), "{name}: {}", warned(name, value));
    }
    for name in
        ["CORACLE_PORT", "CORACLE_PORT_7070_TCP", "CORACLE_A_SERVICE_HOST", "CORACLE_URL", "ORACLE_DATA"]
    {
        assert_eq!(warned(name, "tcp://10.0.0.1:7070"), "");
    }
    assert_eq!(warned("CORACLE_CONFIG", ""), "");
}
