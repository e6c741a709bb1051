//! Tests that a user with a password can diagnose a cluster that has no leader.

use std::process::Command;

use coracle_tests::cluster::Cluster;
use coracle_tests::program;

#[tokio::test(flavor = "multi_thread")]
async fn a_password_works_for_diagnosis_without_a_leader() {
    let mut cluster = Cluster::start(3).await;
    let folder = cluster.folder().to_owned();
    let url = cluster.nodes[0].url();
    let run = |line: &str| {
        let mut command = Command::new(program::path());
        let output = command
            .args(line.split(' '))
            .env_clear()
            .env("CORACLE_URL", &url)
            .current_dir(&folder)
            .output()
            .unwrap();
        (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    std::fs::write(folder.join("right"), "correct horse").unwrap();
    std::fs::write(folder.join("wrong"), "battery staple").unwrap();
    for line in [
        "init",
        "--token-file admin.token role set nothing",
        "--token-file admin.token user add op --role admin --new-password-file right",
        "--token-file admin.token user add guest --role nothing --new-password-file right",
        "--token-file admin.token kv put color ultramarine",
        "--token-file admin.token kv get color",
    ] {
        let (code, output) = run(line);
        assert_eq!(code, 0, "{line}: {output}");
    }
    cluster.nodes[1].kill9();
    cluster.nodes[2].kill9();

    for (user, password, line, expected_code, expected_text) in [
        ("op", "right", "cluster members", 0, "n3"),
        ("op", "right", "summary", 0, "locks"),
        ("op", "right", "kv get color --stale", 0, "ultramarine"),
        ("op", "right", "snapshot save last.snap --stale", 0, "last.snap"),
        ("guest", "right", "kv get color --stale", 5, "read kv/color"),
        ("op", "wrong", "summary", 5, "wrong user name or password"),
        ("op", "right", "summary", 0, "locks"),
    ] {
        let (code, output) = run(&format!("--user {user} --password-file {password} {line}"));
        assert_eq!(code, expected_code, "{user}, {line}: {code}: {output}");
        assert!(output.contains(expected_text), "{user}, {line}: {code}: {output}");
    }
}
