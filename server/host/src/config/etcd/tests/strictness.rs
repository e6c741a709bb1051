//! Tests that a configuration has the meaning that etcd gives it. `tests/etcd/go/configuration` compares with real etcd.

use super::{CLIENT_TLS, PEER_TLS, assert_sets, load, load_file, warns};

/// Completes a file with an `https` port, in which `TLS` is the client section and `PAIR` its certificate.
fn secured(yaml: &str) -> Vec<u8> {
    let yaml =
        yaml.replace("TLS:", "client-transport-security:").replace("PAIR", "cert-file: s, key-file: k");
    format!("listen-client-urls: https://127.0.0.1:1\n{yaml}\n").into_bytes()
}

#[test]
fn no_form_of_yaml_loses_the_client_ca() {
    for yaml in [
        "peer-transport-security: &a {trusted-ca-file: ca}\nTLS: {<<: *a, PAIR}",
        "x: &a {trusted-ca-file: ca}\ny: &b {<<: *a}\nTLS: {PAIR, !!merge '<<': *b}",
        "TLS: {PAIR, ! '<<': {trusted-ca-file: ca}}",
        "TLS: {PAIR, !<tag:yaml.org,2002:merge> <<: {trusted-ca-file: ca}}",
        "TLS: {PAIR, trusted-ca-file: '', <<: {trusted-ca-file: ca}}",
        "TLS: {PAIR, <<: [{trusted-ca-file: ca}, {trusted-ca-file: other}]}",
        "TLS: {PAIR, trusted-ca-file: ca, '<<': {trusted-ca-file: other}}",
        "TLS: {PAIR}\n<<: {TLS: {PAIR, trusted-ca-file: ca}}",
        "TLS: {PAIR, trusted-ca-file: other, trusted-ca-file: ca}",
        "TLS: {PAIR, trusted-ca-file: ca, Trusted-CA-File: ''}",
        "TLS: {PAIR, TRUSTED-CA-FILE: ca, trusted-ca-file: NULL}",
        "TLS: {PAIR, truſted-ca-file: ca}",
        "TLS: {PAIR}\nClient-Transport-Security: {trusted-ca-file: ca}",
        "TLS: {PAIR, # comment\u{2028}  trusted-ca-file: ca\n  }",
        "TLS: {PAIR, trusted-ca-file: ca}\ntrusted-ca-file: other",
        "TLS: {PAIR, trusted-ca-file: ca, experimental-trusted-ca-file: ''}",
        "TLS: {PAIR, trusted-ca-file: ca, listen-client-urls: 'http://127.0.0.1:1'}",
        "TLS: {PAIR, trusted-ca-file: ca}\n---\nTLS: {PAIR}",
        // etcd would ask for no certificate here.
        "TLS: {PAIR}\ntrusted-ca-file: ca",
        "TLS: {PAIR, trusted-ca-file: ca}\nclient-cert-auth: true",
    ] {
        println!("{yaml}");
        let expected = "tls_client_ca=ca tls_client_auth=required tls_client_cn=false";
        assert_sets(&load_file(&secured(yaml)).unwrap(), expected);
    }
    let config = load_file(&secured("TLS: {PAIR, trusted-ca-file: ca}\nClientTLSInfo: {CRLFile: crl}"));
    assert_sets(&config.unwrap(), "tls_client_crl=crl");
}

#[test]
fn a_restriction_that_cannot_be_read_stops_the_start() {
    let doubling: Vec<_> = (0..40).map(|n| format!("a{0}: &a{0} [*a{n}, *a{n}]", n + 1)).collect();
    for (yaml, expected) in [
        ("TLS: {PAIR, client-cert-auth: true}\ntrusted-ca-file: ca", "needs --trusted-ca-file"),
        ("TLS: {PAIR, client-cert-auth: false}\nclient-cert-auth: true", "remove one of them"),
        ("TLS: {PAIR, allowed-cn: ['']}", "allowed-cn is not supported"),
        ("TLS: {PAIR, ?trusted-ca-file: ca}", "a key must be a name"),
        ("TLS: {PAIR, !!binary dHJ1c3RlZC1jYS1maWxl: ca}", "!!binary"),
        ("TLS: {PAIR, <<: ca}", "<< takes a mapping"),
        ("TLS: &a {PAIR, <<: *a}", "contains itself"),
        ("TLS: {PAIR}\nClientTLSInfo: {AllowedCN: a}", "clienttlsinfo.AllowedCN"),
        ("HostWhitelist: {a: {}}", "HostWhitelist"),
        ("discovery-config: {token: a}", "--discovery-token is not supported"),
        ("TLS: {PAIR}\n\0\ntls-min-version: TLS1.3", "NUL"),
        (&format!("a0: &a0 x\n{}", doubling.join("\n")), "too large"),
    ] {
        let error = load_file(&secured(yaml)).expect_err(yaml);
        assert!(error.contains(expected), "{yaml}: {error}");
    }
}

#[test]
fn data_goes_where_etcd_puts_it_and_earlier_data_is_not_left_behind() {
    let earlier = tempfile::tempdir().unwrap();
    std::fs::write(earlier.path().join("IDENTITY"), "").unwrap();
    for rest in [
        "data-dir: OTHER\n<<: {data-dir: /none/a}",
        "data-dir: /none/a\nData-Dir: OTHER",
        "data-dir: /none/a\nexperimental-data-dir: OTHER",
        "data-dir: /none/a\nclient-transport-security: {data-dir: OTHER}",
    ] {
        assert_sets(&load_file(rest.as_bytes()).unwrap(), "data=/none/a");
        let error =
            load_file(rest.replace("OTHER", earlier.path().to_str().unwrap()).as_bytes()).unwrap_err();
        assert!(error.contains("0.1.3 took has data"), "{error}");
    }
    assert!(warns(&load_file(b"").unwrap(), "file is empty"));
    let repeated = load_file(b"data-dir: a\ndata-dir:\n").unwrap();
    assert_sets(&repeated, "data=default.etcd");
    assert!(warns(&repeated, "replaces the first one whole key=\"data-dir\""));
    for variable in ["ETCD_data_dir", "ETCD_DATA-DIR", "ETCD_EXPERIMENTAL_DATA_DIR"] {
        let config = load("", &[("ETCD_DATA_DIR", "a"), (variable, "b")]).unwrap();
        assert_sets(&config, "data=a");
        assert!(warns(&config, variable));
    }
}

#[test]
fn a_flag_removes_neither_the_file_nor_a_restriction_of_a_variable() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "name: a").unwrap();
    let variables = [("ETCD_CONFIG_FILE", file.path().to_str().unwrap()), ("ETCD_DEBUG", "invalid")];
    assert_sets(&load("--config-file= --name=b --", &variables).unwrap(), "name=a");
    for (line, variable) in [
        ("--client-cert-auth=false", ("ETCD_CLIENT_CERT_AUTH", "true")),
        ("--trusted-ca-file=", ("ETCD_TRUSTED_CA_FILE", "ca")),
        ("--listen-peer-urls=http://127.0.0.1:1", ("ETCD_LISTEN_PEER_URLS", "https://127.0.0.1:1")),
    ] {
        assert!(load(line, &[variable]).unwrap_err().contains(variable.0), "{line}");
    }
}

#[test]
fn ports_get_the_protection_that_etcd_gives_them() {
    let peers = format!("{PEER_TLS} --listen-peer-urls=https://127.0.0.1:3");
    for (more, expected) in [
        ("--auto-tls --peer-auto-tls", "tls_cert=s.crt peer_tls_cert=p.crt peer_tls_check_address=true"),
        ("--experimental-peer-skip-client-san-verification", "peer_tls_check_address=false"),
        ("--listen-client-urls=unixs://10.0.0.1:0,https://10.0.0.1:1", "listen=10.0.0.1:1 etcd_listen="),
        (
            "--listen-metrics-urls=https://10.0.0.1:1",
            "metrics_listen=https://10.0.0.1:1 metrics_check_address=true",
        ),
        ("--listen-client-http-urls=http://10.0.0.1:1", "etcd_listen= metrics_listen=10.0.0.1:1"),
        ("--listen-client-http-urls=https://10.0.0.1:1", "etcd_listen=https://10.0.0.1:1"),
        ("--listen-client-http-urls=https://10.0.0.1:1 --enable-grpc-gateway=false", "etcd_listen="),
    ] {
        assert_sets(&load(&format!("{CLIENT_TLS} {peers} {more}"), &[]).expect(more), expected);
    }
}

#[test]
fn limits_are_honored_or_named() {
    let config =
        load_file(b"max-request-bytes: 1.048576e+07\nmax-txn-ops: 0100\nquota-backend-bytes: 0x10_0000")
            .unwrap();
    assert_sets(&config, "etcd_max_request=10MiB etcd_max_txn_ops=64 quota=1MiB");
    assert!(!warns(&config, "--max-"));
    let config = load("--max-request-bytes=33554432 --max-txn-ops=many", &[]).unwrap();
    assert_sets(&config, "etcd_max_request=10MiB etcd_max_txn_ops=128");
    assert!(warns(&config, "--max-request-bytes cannot be honored"));
    assert!(warns(&config, "--max-txn-ops is ignored"));
}

#[test]
fn keys_of_older_etcd_versions_turn_the_peer_address_check_off() {
    let peers = "listen-peer-urls: https://127.0.0.1:2\ninitial-advertise-peer-urls: https://127.0.0.1:2\n\
        peer-transport-security: {cert-file: c, key-file: k, trusted-ca-file: a}";
    for (yaml, is_checked) in [
        ("ClientTLSInfo: {ServerName: x}", true),
        ("experimental-peer-skip-client-san-verification: true", false),
        ("PeerTLSInfo: {SkipClientSANVerify: true}", false),
    ] {
        let config = load_file(format!("{peers}\n{yaml}").as_bytes()).unwrap();
        assert_eq!(config.peer_tls_check_address, is_checked, "{yaml}");
    }
}
