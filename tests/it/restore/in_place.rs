//! Tests the commands that replace a data directory at its path, and their use by other users than the node's.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use coracle_test_support::skip;
use coracle_tests::cluster::Cluster;
use coracle_tests::program;

use super::{coracle, put, refusal, restore, result, save, text};

#[tokio::test(flavor = "multi_thread")]
async fn a_piped_restore_can_be_repeated_and_keeps_all_previous_data() {
    let mut cluster = Cluster::start(1).await;
    let node = &mut cluster.nodes[0];
    let data = node.data().to_owned();
    let downloaded = "\ncoracle_backup_last_download_timestamp_seconds ";
    assert!(node.http().get("/metrics").expect(200).await.text().contains(&format!("{downloaded}0")));
    put(node, "saved").await;
    let file = save(node, "a.snap");
    assert!(!node.http().get("/metrics").expect(200).await.text().contains(&format!("{downloaded}0")));
    fs::write(data.join("peer.secret"), "kept").unwrap();
    let piped = |input| {
        let mut command = Command::new(program::path());
        command.args(["snapshot", "restore", "--replace", "-", "--in-place", "--data", text(&data)]);
        command.stdin(File::open(input).unwrap()).output().unwrap()
    };
    for round in 1..=2 {
        put(node, "later").await;
        assert!(refusal(&piped(file.clone())).contains("a node is running"));
        node.terminate().await;
        let identity = fs::read(data.join("IDENTITY")).unwrap();
        assert!(refusal(&piped(data.join("IDENTITY"))).contains("file=-"));
        assert!(refusal(&restore(&file, node, &[])).contains("--in-place"));
        result(&piped(file.clone()));
        assert_eq!(fs::read(data.with_extension(format!("old-{round}")).join("IDENTITY")).unwrap(), identity);
        assert_eq!(fs::read(data.join("peer.secret")).unwrap(), b"kept");
        node.restart().await;
        node.http().get("/v1/kv/saved").expect(200).await;
        node.http().get("/v1/kv/later").expect(404).await;
    }
    let names: Vec<_> = fs::read_dir(cluster.folder()).unwrap().map(|it| it.unwrap().file_name()).collect();
    assert!(!format!("{names:?}").contains("unfinished"), "{names:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reset_moves_only_the_data_of_a_stopped_node() {
    let mut cluster = Cluster::start(1).await;
    let data = cluster.nodes[0].data().to_owned();
    assert!(refusal(&coracle(["reset", "--data", text(&data)])).contains("a node is running"));
    cluster.nodes[0].terminate().await;
    for directory in [cluster.folder(), &data, &data] {
        assert!(coracle(["reset", "--data", text(directory)]).status.success());
    }
    assert!(fs::read_dir(&data).unwrap().map(|it| it.unwrap().file_name()).eq(["removed"]));
    assert!(data.with_extension("old-1").join("IDENTITY").exists());
    assert!(!data.with_extension("old-2").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn root_and_members_of_the_group_can_maintain_a_directory() {
    let mut cluster = Cluster::start(1).await;
    put(&cluster.nodes[0], "kept").await;
    cluster.nodes[0].terminate().await;
    let folder = cluster.folder().to_owned();
    let shell = |line| Command::new("sh").args(["-c", line]).current_dir(&folder).status().unwrap().success();
    if !shell("chown -R 4242:4343 . && chmod 770 . && chmod -R g+rX n1") {
        return skip::missing("root, to change the owner of a directory");
    }
    // Other users may have no access to the build directory.
    assert!(Command::new("cp").arg(program::path()).arg(folder.join("coracle")).status().unwrap().success());
    let run = |user, line: &str| {
        let mut command = Command::new(folder.join("coracle"));
        command.args(line.split(' ')).current_dir(&folder).env_clear().uid(user).gid(4343).output().unwrap()
    };
    let other = 1_000_620_000;
    let rescue = "token rescue - --data n1 --timeout 0s";
    result(&run(other, "recover --trial --from n1 --data copy"));
    assert!(refusal(&run(other, rescue)).contains("as the node's user"));

    // Kubernetes does this to a volume when its pod gets another user and group.
    assert!(shell("chmod -R g+w n1"));
    for (user, mode) in [(other, 0o600), (0, 0o644)] {
        assert!(run(user, rescue).status.success());
        let request = folder.join("n1/ADMIN").metadata().unwrap();
        assert_eq!((request.uid(), request.mode() & 0o777), (user, mode));
    }
    for (user, owner) in [(other, other), (0, other)] {
        let (_, stderr) = result(&run(user, "recover --from n1 --in-place"));
        assert!(!stderr.contains("chown"), "{stderr}");
        assert_eq!(folder.join("n1/IDENTITY").metadata().unwrap().uid(), owner);
    }
    cluster.nodes[0].restart().await;
    cluster.nodes[0].http().get("/v1/kv/kept").expect(200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_member_is_restored_under_settings_that_both_bootstrap_and_join() {
    let mut cluster = Cluster::start(1).await;
    let node = &mut cluster.nodes[0];
    let file = save(node, "a.snap");
    node.terminate().await;
    let mut command = Command::new(program::path());
    command
        .args(["snapshot", "restore", "--replace", text(&file), "--in-place"])
        .env("CORACLE_DATA", node.data());
    command.env("CORACLE_INITIAL_CLUSTER", "n1=a:1,n2=b:1,n3=c:1").env("CORACLE_JOIN", node.url());
    assert!(refusal(&command.output().unwrap()).contains("--alone"));
    result(&command.arg("--alone").output().unwrap());
    node.restart().await;
    put(node, "without-the-others").await;
}
