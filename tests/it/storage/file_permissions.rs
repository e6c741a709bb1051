//! Tests that files and directories with data are accessible only to their owner.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};

use coracle_test_support::skip;
use coracle_tests::cluster::Cluster;

use crate::tls::{mode, run};

fn all(path: &Path) -> Vec<PathBuf> {
    let inner = fs::read_dir(path).into_iter().flatten().flat_map(|entry| all(&entry.unwrap().path()));
    inner.chain([path.to_owned()]).collect()
}

fn set(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

#[track_caller]
fn assert_private(path: &Path) {
    let all = all(path);
    assert!(all.len() > 2, "{all:?}");
    for path in all {
        assert_eq!(mode(&path), if path.is_dir() { 0o700 } else { 0o600 }, "{}", path.display());
    }
}

fn open_up(path: &Path) {
    for path in all(path) {
        set(&path, if path.is_dir() { 0o755 } else { 0o644 });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_directories_restores_and_exports_are_private() {
    let mut cluster = Cluster::start(1).await;
    let folder = cluster.folder().to_owned();
    let node = &mut cluster.nodes[0];
    node.http().put("/v1/kv/a/b", "x").expect(201).await;
    let export = format!("-u {} kv export copy", node.url());
    run(&folder, &export);
    assert_private(&folder.join("copy"));
    set(&folder.join("copy/a/b"), 0o640);
    node.http().put("/v1/kv/a/b", "y").expect(200).await;
    run(&folder, &export);
    assert_eq!(
        (fs::read(folder.join("copy/a/b")).unwrap(), mode(&folder.join("copy/a/b"))),
        (b"y".into(), 0o640)
    );
    run(&folder, &format!("-u {} snapshot save all.snap", node.url()));
    assert_eq!(mode(&folder.join("all.snap")), 0o600);
    node.terminate().await;
    assert_private(node.data());

    open_up(node.data());
    for (name, line) in
        [("restored", "snapshot restore --replace all.snap"), ("recovered", "recover --from n1")]
    {
        fs::create_dir(folder.join(name)).unwrap();
        set(&folder.join(name), 0o755);
        run(&folder, &format!("{line} --data {name}"));
        assert_private(&folder.join(name));
    }
    // Files that do not belong to the node keep their permissions.
    let notes = folder.join("notes");
    fs::write(&notes, "").unwrap();
    set(&notes, 0o644);
    symlink(&notes, node.data().join("notes")).unwrap();
    node.restart().await;
    node.terminate().await;
    assert_eq!(mode(&notes), 0o644);
    fs::remove_file(node.data().join("notes")).unwrap();
    assert_private(node.data());
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_directory_keeps_its_permissions() {
    let mut cluster = Cluster::prepare(1);
    let node = &mut cluster.nodes[0];
    let data = node.data().to_owned();
    fs::create_dir(&data).unwrap();
    set(&data, 0o755);
    fs::write(data.join("letter"), "").unwrap();
    node.expect_start_failure().await;
    assert_eq!(mode(&data), 0o755);
    fs::remove_file(data.join("letter")).unwrap();

    // Only root can change the owner.
    let (shared, why) = match chown(&data, Some(65_534), None) {
        Ok(()) => (0o777, "belongs to another user"),
        Err(_) => (0o1777, "is shared"),
    };
    set(&data, shared);
    node.restart().await;
    node.terminate().await;
    assert!(node.log_since_start().contains(why), "{}", node.log_since_start());
    assert_eq!(mode(&data), shared);
    assert_private(&data.join("log"));
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_files_belong_to_the_owner_of_their_directory() {
    let mut cluster = Cluster::start(1).await;
    let folder = cluster.folder().to_owned();
    run(&folder, &format!("-u {} snapshot save a.snap", cluster.nodes[0].url()));
    cluster.nodes[0].terminate().await;
    for (command, name) in
        [("snapshot restore --replace a.snap", "restored"), ("recover --from n1", "recovered")]
    {
        let data = folder.join(name);
        fs::create_dir(&data).unwrap();
        if chown(&data, Some(4242), Some(4343)).is_err() {
            return skip::missing("root, to change the owner of a directory");
        }
        run(&folder, &format!("{command} --data {name}"));
        assert!(data.join("IDENTITY").exists());
        for path in all(&data) {
            let found = path.metadata().unwrap();
            assert_eq!((found.uid(), found.gid()), (4242, 4343), "{}", path.display());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn root_keeps_or_reports_the_owner_of_its_output() {
    let cluster = Cluster::start(1).await;
    let folder = cluster.folder();
    let node = &cluster.nodes[0];
    node.http().put("/v1/kv/a", "new").expect(201).await;
    fs::create_dir(folder.join("copy")).unwrap();
    fs::write(folder.join("copy/a"), "old").unwrap();
    if chown(folder.join("copy/a"), Some(4242), None).is_err() {
        return skip::missing("root, to change the owner of a file");
    }
    run(folder, &format!("-u {} kv export copy", node.url()));
    assert_eq!(fs::read(folder.join("copy/a")).unwrap(), b"new");
    assert_eq!(folder.join("copy/a").metadata().unwrap().uid(), 4242);

    run(folder, &format!("-u {} snapshot save a.snap", node.url()));
    let mut restore = std::process::Command::new(coracle_tests::program::path());
    let output = restore
        .args(["snapshot", "restore", "--replace", "a.snap", "--data", "new"])
        .current_dir(folder)
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("chown -R USER: new"), "{output:?}");
}
