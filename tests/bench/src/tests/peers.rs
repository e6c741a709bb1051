//! Tests for building and caching etcd.

use std::fs;

use anyhow::bail;

use crate::peers::{etcd_in, fetch};

#[test]
fn etcd_is_built_once() {
    let cache = tempfile::tempdir().unwrap();
    let mut requests = Vec::new();
    for _ in 0..2 {
        let etcd = fetch(cache.path(), |directory, arguments| {
            requests.push(arguments.join(" "));
            if let ["build", "-o", output, _] = arguments {
                fs::write(directory.join(output), "built")?;
            }
            Ok(())
        });
        assert_eq!(etcd.unwrap(), cache.path().join("etcd-3.7.4"));
    }
    assert_eq!(fs::read_to_string(etcd_in(cache.path())).unwrap(), "built");
    assert_eq!(
        requests[1..],
        ["get go.etcd.io/etcd/server/v3@v3.7.4", "build -o etcd go.etcd.io/etcd/server/v3"]
    );
}

#[test]
fn failed_build_leaves_no_files() {
    let cache = tempfile::tempdir().unwrap();
    let failure = fetch(cache.path(), |directory, arguments| {
        if let ["build", "-o", output, _] = arguments {
            fs::write(directory.join(output), "half")?;
            bail!("disk full");
        }
        Ok(())
    });
    assert_eq!(failure.unwrap_err().to_string(), "disk full");
    assert_eq!(fs::read_dir(cache.path()).unwrap().count(), 0);
}
