//! Tests the certificates from `coracle cert` and `coracle dev --tls` against nodes and curl.

use std::fs::{self, File};
use std::process::{Child, Command};

use coracle_test_support::ports;
use coracle_test_support::wait;
use coracle_tests::program;
use rustix::process::{Pid, Signal, kill_process};

use super::{coracle, mode, run};

#[test]
fn keys_are_private_and_never_silently_overwritten() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let certs = folder.join("coracle-certs");
    let refused = |line: &str, why: &str| {
        let output = coracle(folder, line.split(' '));
        assert!(!output.status.success(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(why), "{output:?}");
    };
    refused("cert client ann", "create a CA with `coracle cert ca`");
    for line in ["cert authority", "cert node n1 10.0.0.1 n1.example", "cert client ann", "cert secret s"] {
        run(folder, line);
        refused(line, "already exists");
    }
    assert_eq!(mode(&certs), 0o700);
    for key in ["nodes-ca.key", "clients-ca.key", "n1.key", "ann.key", "../s"] {
        assert_eq!(mode(&certs.join(key)), 0o600, "{key}");
    }
    assert_ne!(run(folder, "cert secret -"), run(folder, "cert secret -"));
    let before = fs::read(certs.join("ann.key")).unwrap();
    run(folder, "cert client ann --force");
    assert_ne!(fs::read(certs.join("ann.key")).unwrap(), before);

    refused("cert client nodes-ca --force", "reserved for a CA");
    refused("cert node n2 10.0.0.2:7070", "without scheme or port");
    refused("cert revoke nodes-ca", "cannot be revoked");
    refused("cert revoke bob", "no certificate is named bob");
    run(folder, "cert authority --dir other");
    refused("cert revoke coracle-certs/ann.pem --dir other", "not signed by a CA in other");
    assert_eq!(run(folder, "cert revoke n1").trim(), "coracle-certs/nodes-ca.crl");
    fs::copy(folder.join("other/nodes-ca.pem"), certs.join("nodes-ca.pem")).unwrap();
    refused("cert node n2 n2", "created for this CA key");
}

#[test]
fn revoking_a_name_revokes_replaced_and_moved_certificates() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let certs = folder.join("coracle-certs");
    let statuses = |name: &str| -> Vec<String> {
        let lines = run(folder, &format!("cert ls {name} -o ndjson"));
        let status = |line| serde_json::from_str::<serde_json::Value>(line).unwrap()["status"].to_string();
        let mut all: Vec<_> = lines.lines().map(status).map(|it| it.replace('"', "")).collect();
        all.sort();
        all
    };
    let revoke = |name| String::from_utf8(coracle(folder, ["cert", "revoke", name]).stderr).unwrap();
    for line in
        ["cert authority", "cert client bob", "cert client ann", "cert node n1 n1", "cert node n1 n1 --force"]
    {
        run(folder, line);
    }
    fs::rename(certs.join("n1.pem"), folder.join("given-away")).unwrap();
    let output = revoke("n1");
    assert!(output.contains("Revoked 2 certificates."), "{output}");
    assert!(!output.contains("warning"), "{output}");
    assert!(revoke("n1").contains("Revoked 0 certificates (2 already revoked)"));

    // What version 0.1.1 leaves behind.
    fs::remove_dir_all(certs.join("issued")).unwrap();
    fs::copy(certs.join("ann.pem"), folder.join("first")).unwrap();
    run(folder, "cert client ann --force");
    run(folder, "cert client ann --force");
    assert!(revoke("first").contains("Revoked 1 certificate."));
    assert_eq!(statuses("ann"), ["revoked", "valid", "valid"]);
    let output = revoke("ann");
    assert!(output.contains("Revoked 2 certificates (1 already"), "{output}");
    assert!(output.contains("0.1.1"), "{output}");
    assert_eq!(statuses("ann"), ["revoked"; 3]);
    assert_eq!(statuses("bob"), ["valid"]);
}

/// A `coracle dev` process. It is stopped gracefully on drop, so that it stops its nodes.
struct Dev(Child);

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _ = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_printed_by_dev_work_until_the_certificate_is_revoked() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let port = ports::reserve_consecutive(102);
    let mut command = Command::new(program::path());
    command.args(["dev", "--tls", "--nodes", "2", "--data", "a b", "--base-port", &port.to_string()]);
    let _dev =
        Dev(command.current_dir(folder).stdout(File::create(folder.join("out")).unwrap()).spawn().unwrap());
    let hints = wait::until("hints", || async {
        let out = fs::read_to_string(folder.join("out")).unwrap();
        if out.contains("Ctrl-C") { Ok(out) } else { Err(out) }
    })
    .await;
    let lines = |word: &str| hints.lines().filter(|line| line.contains(word)).collect::<Vec<_>>().join("\n");
    let shell = |line: &str| {
        let script = format!("coracle() {{ \"$0\" \"$@\"; }}\n{}\n{line}", lines("export "));
        let output = Command::new("sh")
            .args(["-ec", &script])
            .arg(program::path())
            .current_dir(folder)
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(printed) } else { Err(printed) }
    };
    assert!(lines("export C=").contains("https://"), "{hints}");
    assert!(shell(&lines("/v1/kv/app/color")).unwrap().contains("blue"));
    assert!(shell("coracle kv get app/color").unwrap().contains("blue"));

    let certs = "'a b/dev-certs'";
    shell(&format!("coracle cert client ann --dir {certs}")).unwrap();
    let as_ann = format!(
        r#"curl -sS --cacert "$CORACLE_CACERT" --cert {certs}/ann.pem --key {certs}/ann.key $C/livez"#
    );
    assert_eq!(shell(&as_ann).unwrap(), "ok\n");
    // The second revocation must keep the first on the list.
    shell(&format!("coracle cert revoke dev --dir {certs}; coracle cert revoke ann --dir {certs}")).unwrap();
    wait::until("ann is rejected", || async { shell(&as_ann).err().ok_or("ann is still accepted") }).await;
    let printed = shell("CORACLE_URL=$C coracle kv get app/color").unwrap_err();
    assert!(printed.contains("which is revoked"), "{printed}");
}
