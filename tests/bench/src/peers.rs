//! The programs that Coracle is compared with, and where they come from.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// The module whose root is etcd's `main`.
const ETCD_MODULE: &str = "go.etcd.io/etcd/server/v3";
const ETCD_VERSION: &str = "3.7.4";
const COREDNS_MODULE: &str = "github.com/coredns/coredns";
const COREDNS_VERSION: &str = "1.15.0";
/// The plugins that the benchmark uses. The others would take several times as long to build.
const COREDNS_PLUGINS: [&str; 3] = ["bind", "cache", "etcd"];

/// Where fetched programs are kept.
pub fn cache() -> PathBuf {
    let home = || PathBuf::from(std::env::var_os("HOME").unwrap_or_else(|| "/tmp".into())).join(".cache");
    std::env::var_os("XDG_CACHE_HOME").map_or_else(home, PathBuf::from).join("coracle-bench")
}

pub fn etcd_in(cache: &Path) -> PathBuf {
    cache.join(format!("etcd-{ETCD_VERSION}"))
}

/// Builds etcd, unless it is there; `go` runs that program in a directory.
pub fn fetch(cache: &Path, mut go: impl FnMut(&Path, &[&str]) -> Result<()>) -> Result<PathBuf> {
    let etcd = etcd_in(cache);
    if etcd.is_file() {
        return Ok(etcd);
    }
    eprintln!("building etcd {ETCD_VERSION} from {ETCD_MODULE}; that takes some minutes");
    fs::create_dir_all(cache).with_context(|| format!("create {}", cache.display()))?;
    // `go install` refuses a module with `replace` lines; as a dependency of an empty one they do not count.
    let work = tempfile::tempdir_in(cache)?;
    go(work.path(), &["mod", "init", "peer"])?;
    go(work.path(), &["get", &format!("{ETCD_MODULE}@v{ETCD_VERSION}")])?;
    go(work.path(), &["build", "-o", "etcd", ETCD_MODULE])?;
    fs::rename(work.path().join("etcd"), &etcd).context("move the built etcd into the cache")?;
    Ok(etcd)
}

/// Builds `CoreDNS`, unless it is there.
pub fn fetch_coredns(cache: &Path, mut go: impl FnMut(&Path, &[&str]) -> Result<()>) -> Result<PathBuf> {
    let coredns = cache.join(format!("coredns-{COREDNS_VERSION}"));
    if coredns.is_file() {
        return Ok(coredns);
    }
    eprintln!("building CoreDNS {COREDNS_VERSION} from {COREDNS_MODULE}; that takes some minutes");
    fs::create_dir_all(cache).with_context(|| format!("create {}", cache.display()))?;
    let work = tempfile::tempdir_in(cache)?;
    let plugins =
        COREDNS_PLUGINS.map(|name| format!("import _ \"{COREDNS_MODULE}/plugin/{name}\"\n")).concat();
    let main = format!(
        "package main\nimport \"{COREDNS_MODULE}/coremain\"\n{plugins}func main() {{ coremain.Run() }}\n"
    );
    fs::write(work.path().join("main.go"), main)?;
    go(work.path(), &["mod", "init", "peer"])?;
    go(work.path(), &["get", &format!("{COREDNS_MODULE}@v{COREDNS_VERSION}")])?;
    go(work.path(), &["build", "-mod=mod", "-o", "coredns", "."])?;
    fs::rename(work.path().join("coredns"), &coredns).context("move the built CoreDNS into the cache")?;
    Ok(coredns)
}

pub fn go(directory: &Path, arguments: &[&str]) -> Result<()> {
    let status = Command::new("go").args(arguments).current_dir(directory).env("GOWORK", "off").status();
    let status = status.context("run go: etcd and CoreDNS are built with Go 1.27 or newer")?;
    ensure!(status.success(), "go {} exited with {status}", arguments.join(" "));
    Ok(())
}
