//! The `kv export` command, which writes keys to a directory tree. All keys are read at the same revision.

use std::collections::HashSet;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use coracle_client::Kv;
use coracle_client::api::Value;
use futures::StreamExt;
use serde::Serialize;

use crate::commands::kv::content_types::ContentTypes;
use crate::commands::kv::export_access::FileAccess;
use crate::commands::kv::export_keys::ExportKeys;
use crate::commands::kv::export_manifest::{self, Manifest, NeededPaths};
use crate::commands::kv::file_tree::{ExportTarget, Unmappable, export_target};
use crate::support::bytes_arg::{bytes, readable, warn_no_keys};
use crate::support::connection::Connection;
use crate::support::exit::{CONDITION_FAILED, ERROR, Failure};
use crate::support::progress::{ItemProgress, human_bytes};
use crate::support::script;

pub const EXAMPLES: &str = "Examples:
  coracle kv export ./copy --prefix app/etc/
  coracle kv export ./copy --prefix app/etc/ --revision 41
  coracle kv export /etc/shop --prefix app/etc/ --owner root:shop --mode 0640

The key PREFIXa/b becomes the file DIR/a/b, and a key that ends with / becomes a directory. All keys are read \
at the same revision. Each file is written atomically, and files that already have the right content are not \
rewritten, so it is safe to repeat an interrupted export. Files without a matching key are left unchanged.

--mode and --owner apply to the files of all keys, including existing files. If they let another user read, new \
directories get mode 0755 instead of 0700. Existing directories are not changed.

With --delete, the exported files are recorded in DIR/..coracle-export.json. A later export of the same prefix \
with --delete removes those whose keys are gone, unless they were edited. It never removes a file or directory that \
no export wrote. If the node's revision is older than that of the last export, as in a new cluster, nothing is \
changed and the exit code is 4, unless --revision is given.

Keys that cannot be files are reported, and the exit code is 1. These are keys with a zero byte, with a path \
segment that is empty, . or .., that are too long, or that would be both a file and a directory.

Content types other than plain text and binary are saved for `kv import`, in a file named ..content-types.json \
in each directory.";

/// The system's maximum path length, minus room for the name of a temporary file or of the content types file.
const PATH_BYTES: usize = if cfg!(target_os = "linux") { 4096 } else { 1024 } - 32;

#[derive(Debug, clap::Args)]
pub struct KvExportArgs {
    /// Directory to write to; created if it does not exist
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Prefix of the keys to export; it is removed from the file paths
    #[arg(long, default_value = "", value_name = "PREFIX")]
    prefix: OsString,
    /// Revision at which to read the keys [default: the latest]
    #[arg(long, value_name = "REVISION")]
    revision: Option<u64>,
    /// Delete the files of an earlier export with --delete whose keys no longer exist
    #[arg(long)]
    delete: bool,
    /// Minimum number of keys that become files; with fewer, nothing is written or deleted, and the exit code is 4
    #[arg(long, value_name = "N", default_value_t = 0)]
    min: usize,
    #[command(flatten)]
    access: FileAccess,
    /// Number of concurrent requests
    #[arg(long, default_value_t = 16, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    parallel: u16,
}

#[derive(Debug, Default, Serialize)]
struct KvExportSummary {
    files: u64,
    directories: u64,
    bytes: u64,
    written: u64,
    unchanged: u64,
    /// Only with `--delete`.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<u64>,
    /// Keys that cannot be files.
    unmappable: u64,
    revision: u64,
}

impl KvExportSummary {
    fn fields(&self) -> Vec<(&'static str, String)> {
        let mut fields = vec![
            ("files", self.files.to_string()),
            ("directories", self.directories.to_string()),
            ("bytes", human_bytes(self.bytes)),
            ("written", self.written.to_string()),
            ("unchanged", self.unchanged.to_string()),
        ];
        fields.extend(self.deleted.map(|deleted| ("deleted", deleted.to_string())));
        fields.extend([("unmappable", self.unmappable.to_string()), ("revision", self.revision.to_string())]);
        fields
    }
}

pub async fn run(connection: &Connection, args: KvExportArgs) -> Result<(), Failure> {
    if connection.curl {
        return print_curl(connection, &args);
    }

    let client = connection.client()?;
    let kv = client.kv();
    let prefix = bytes(&args.prefix);

    // Once there is a manifest, every export keeps it current. It is opened before the keys are read, so that of two
    // concurrent exports the later one writes the newer revision.
    let open_manifest = || Manifest::open(&args.directory, prefix);
    let mut manifest = args.directory.join(export_manifest::FILE).exists().then(open_manifest).transpose()?;
    let mut listed = list_keys(&kv, &args).await?;
    let mut writer = TreeWriter::new(&args.directory, args.access)?;
    if args.delete && manifest.is_none() {
        // The directory, which is the lock, is created only once there are enough keys.
        manifest = Some(open_manifest()?);
        listed = list_keys(&kv, &args).await?;
    }

    let revision = listed.revision;
    let previous = manifest.as_ref().map_or(0, Manifest::revision);
    if args.delete && args.revision.is_none() && revision < previous {
        let message = format!(
            "the directory has a newer revision than this node, and is left unchanged; if this is the right cluster, pass --revision revision={revision} exported={previous}"
        );
        return Err(Failure::Coded(CONDITION_FAILED, message));
    }

    if listed.keys.is_empty() {
        warn_no_keys(prefix);
    }
    let mut summary = KvExportSummary { revision, ..KvExportSummary::default() };
    writer.manifest = manifest;
    let exported = export(&kv, &args, &listed, &mut writer, &mut summary).await;
    // The files that a failed export wrote are recorded too.
    let saved = writer.manifest.as_ref().map_or(Ok(()), Manifest::save);
    exported.and(saved)?;
    make_durable(&args.directory)?;

    connection.output().item(&summary, &summary.fields())?;
    if summary.unmappable > 0 { Err(Failure::Exit(ERROR)) } else { Ok(()) }
}

fn print_curl(connection: &Connection, args: &KvExportArgs) -> Result<(), Failure> {
    if args.delete || args.min > 0 || args.access.is_given() {
        return Err(Failure::Usage(
            "--curl cannot be combined with --delete, --min, --mode or --owner".into(),
        ));
    }

    report!("coracle: the printed command does not save content types");
    let folder = std::path::absolute(&args.directory)?;
    let revision = args.revision.map_or_default(|revision| revision.to_string());
    let variables = [
        ("folder", script::text(folder.as_os_str())?),
        ("prefix", script::text(&args.prefix)?),
        ("revision", revision.as_str()),
        ("stale", if connection.stale { "&consistency=stale" } else { "" }),
    ];
    script::show(connection, script::EXPORT, &variables, &[])
}

/// Returns the keys to export and their revision. Fails if fewer than `--min` of them are files.
async fn list_keys(kv: &Kv, args: &KvExportArgs) -> Result<ExportKeys, Failure> {
    let listed = ExportKeys::list(kv, bytes(&args.prefix), args.revision).await?;
    let names = listed.keys.iter().map(|key| &key[args.prefix.len()..]);
    let files = names.filter(|name| matches!(export_target(name), Ok(ExportTarget::File(_)))).count();
    if files < args.min {
        let message = format!("too few keys; the directory is left unchanged files={files} min={}", args.min);
        return Err(Failure::Coded(CONDITION_FAILED, message));
    }
    Ok(listed)
}

/// Makes the directory match the listed keys.
async fn export(
    kv: &Kv,
    args: &KvExportArgs,
    listed: &ExportKeys,
    writer: &mut TreeWriter<'_>,
    summary: &mut KvExportSummary,
) -> Result<(), Failure> {
    let prefix = bytes(&args.prefix);
    let keys = &listed.keys;
    let revision = listed.revision;
    let needed = writer.needed_paths(keys, prefix.len());

    // Only what is in the way is deleted first, so that an export that fails leaves the old files.
    if let Some(manifest) = writer.manifest.as_mut().filter(|_| args.delete) {
        summary.deleted = Some(manifest.delete_stale(&needed, |path| needed.conflicts_with(path))?);
    }
    if let Some(manifest) = &mut writer.manifest {
        manifest.begin(revision, &needed)?;
    }

    let files = writer.plan(keys, prefix.len(), &needed, summary)?;
    warn_of_lossy_keys(kv, listed, writer, prefix).await?;

    let mut types = ContentTypes::default();
    let mut progress = ItemProgress::new("exporting", files.len() as u64);
    let reads = files
        .into_iter()
        .map(|(key, path)| async move { Ok::<_, Failure>((path, listed.read(kv, &key).await?)) });
    let mut reads = futures::stream::iter(reads).buffer_unordered(args.parallel.into());

    while let Some(read) = reads.next().await {
        let (path, Value { bytes: content, content_type }) = read?;
        let was_written = writer.write(&path, &content)?;
        *(if was_written { &mut summary.written } else { &mut summary.unchanged }) += 1;
        if let Some(manifest) = &mut writer.manifest {
            manifest.record_file(&path, &content, was_written);
        }

        let is_plain = content_type == Value::untyped(content.clone()).content_type;
        types.set(&args.directory.join(&path), (!is_plain).then_some(content_type))?;

        summary.files += 1;
        summary.bytes += content.len() as u64;
        progress.step(content.len() as u64);
    }

    writer.write_content_types(types)?;
    progress.finish();
    if let Some(manifest) = &mut writer.manifest
        && let Some(deleted) = &mut summary.deleted
    {
        *deleted += manifest.delete_stale(&needed, |_| true)?;
    }
    Ok(())
}

/// Reports the keys that `kv import` will not restore from the exported files.
async fn warn_of_lossy_keys(
    kv: &Kv,
    listed: &ExportKeys,
    writer: &TreeWriter<'_>,
    prefix: &[u8],
) -> Result<(), Failure> {
    let keys = &listed.keys;
    let is_directory =
        |key: &&Vec<u8>| matches!(writer.target(&key[prefix.len()..]), Ok(ExportTarget::Directory(_)));
    for key in keys.iter().filter(is_directory) {
        if !listed.read(kv, key).await?.bytes.is_empty() {
            report!(
                "coracle: the key becomes a directory, so its value is not exported key={}",
                readable(key)
            );
        }
    }

    if keys.iter().any(|key| {
        key[prefix.len()..].split(|byte| *byte == b'/').any(|part| part.len() > 2 && part.starts_with(b".."))
    }) {
        report!("coracle: some names begin with ..; `kv import` will skip them");
    }
    Ok(())
}

/// Syncs the export to disk, so that a backup that was reported as complete survives a power failure. It syncs the
/// whole file system once, because syncing each file takes a thousand times as long.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
fn make_durable(directory: &Path) -> Result<(), Failure> {
    #[cfg(target_os = "linux")]
    fs::File::open(directory)
        .and_then(|directory| Ok(rustix::fs::syncfs(directory)?))
        .map_err(|error| path_error(directory, &error))?;
    #[cfg(not(target_os = "linux"))]
    rustix::fs::sync();
    Ok(())
}

/// Writes files below one directory, and never outside it.
struct TreeWriter<'a> {
    root: &'a Path,
    /// The length of the root's absolute path. Temporary files are created by absolute path.
    root_bytes: usize,
    /// Paths, relative to the root, that are known to be directories and not symbolic links.
    checked: HashSet<PathBuf>,
    /// `None` unless this or an earlier export to the directory used `--delete`.
    manifest: Option<Manifest>,
    access: FileAccess,
}

impl<'a> TreeWriter<'a> {
    fn new(root: &'a Path, access: FileAccess) -> Result<Self, Failure> {
        access.create_directory(root).map_err(|error| path_error(root, &error))?;
        let root_bytes = std::path::absolute(root)?.as_os_str().len();
        Ok(Self { root, root_bytes, checked: HashSet::new(), manifest: None, access })
    }

    fn target(&self, name: &[u8]) -> Result<ExportTarget, Unmappable> {
        if self.root_bytes + name.len() > PATH_BYTES {
            Err(Unmappable::LongPath)
        } else {
            export_target(name)
        }
    }

    /// Returns the files and directories that `keys` become. A path that is needed as both is a directory.
    fn needed_paths(&self, keys: &[Vec<u8>], prefix: usize) -> NeededPaths {
        let mut needed = NeededPaths::default();
        for target in keys.iter().filter_map(|key| self.target(&key[prefix..]).ok()) {
            let (ExportTarget::File(path) | ExportTarget::Directory(path)) = &target;
            let is_file = matches!(target, ExportTarget::File(_));
            let directories = path.ancestors().skip(is_file.into()).filter(|it| !it.as_os_str().is_empty());
            needed.directories.extend(directories.map(Path::to_owned));
            needed.files.extend(is_file.then(|| path.clone()));
        }
        needed.blocked = needed.files.extract_if(.., |path| needed.directories.contains(path)).collect();
        needed
    }

    /// Returns the keys that become files, with their paths. Creates the directories for keys that end with `/`, and
    /// reports keys that cannot be files.
    fn plan(
        &mut self,
        keys: &[Vec<u8>],
        prefix: usize,
        needed: &NeededPaths,
        summary: &mut KvExportSummary,
    ) -> Result<Vec<(Vec<u8>, PathBuf)>, Failure> {
        let mut files = Vec::new();
        for key in keys {
            match &self.target(&key[prefix..]) {
                Ok(ExportTarget::File(path)) if needed.files.contains(path) => {
                    files.push((key.clone(), path.clone()));
                }
                Ok(ExportTarget::Directory(path)) => {
                    self.create_directory(path)?;
                    summary.directories += 1;
                }
                Ok(ExportTarget::File(_)) => {
                    summary.unmappable += 1;
                    report!(
                        "coracle: cannot export the key as a file: other keys need a directory with that name key={}",
                        readable(key)
                    );
                }
                Err(why) => {
                    summary.unmappable += 1;
                    report!("coracle: cannot export the key as a file: {why} key={}", readable(key));
                }
            }
        }
        Ok(files)
    }

    /// Writes the content types files, and removes those that have become empty.
    fn write_content_types(&mut self, types: ContentTypes) -> Result<(), Failure> {
        for (path, listed) in types.0 {
            if !listed.is_empty() {
                let json = serde_json::to_string_pretty(&listed)? + "\n";
                self.write(path.strip_prefix(self.root).unwrap_or(&path), json.as_bytes())?;
            } else if path.is_file() {
                fs::remove_file(&path).map_err(|error| path_error(&path, &error))?;
            }
        }
        Ok(())
    }

    /// Creates a directory and its parents. Fails if one of them is a symbolic link.
    fn create_directory(&mut self, path: &Path) -> Result<(), Failure> {
        let mut parents: Vec<&Path> = path.ancestors().filter(|p| !p.as_os_str().is_empty()).collect();
        parents.reverse();
        for parent in parents {
            if self.checked.contains(parent) {
                continue;
            }

            let full = self.root.join(parent);
            match self.access.create_directory(&full) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                    return Err(path_error(&full, &error));
                }
                _ => {}
            }
            if !fs::symlink_metadata(&full).map_err(|error| path_error(&full, &error))?.is_dir() {
                return Err(Failure::Other(format!("not a directory path={}", full.display())));
            }
            self.checked.insert(parent.to_owned());
        }
        Ok(())
    }

    /// Writes a file atomically. Returns `false` if it already had this content, mode and owner.
    fn write(&mut self, path: &Path, content: &[u8]) -> Result<bool, Failure> {
        if let Some(parent) = path.parent() {
            self.create_directory(parent)?;
        }

        let full = self.root.join(path);
        let failed = |error: &io::Error| path_error(&full, error);
        let there = fs::symlink_metadata(&full);
        match &there {
            Ok(there) if there.is_dir() => {
                return Err(Failure::Other(format!(
                    "cannot write the file: a directory has that name path={}",
                    full.display()
                )));
            }
            Ok(there)
                if there.is_file() && there.len() == content.len() as u64 && self.access.matches(there) =>
            {
                let same = fs::read(&full).map_err(|error| failed(&error))? == content;
                if same {
                    return Ok(false);
                }
            }
            _ => {}
        }

        let folder = full.parent().unwrap_or(self.root);
        let mut file = tempfile::Builder::new()
            .prefix(".coracle-")
            .tempfile_in(folder)
            .map_err(|error| failed(&error))?;
        self.access
            .apply(file.as_file(), there.as_ref().ok().filter(|it| it.is_file()))
            .map_err(|error| failed(&error))?;
        file.write_all(content).map_err(|error| failed(&error))?;
        file.persist(&full).map_err(|error| failed(&error.error))?;
        Ok(true)
    }
}

fn path_error(path: &Path, error: &io::Error) -> Failure {
    Failure::Other(format!("{error} path={}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_written_once_and_whole() {
        let root = tempfile::tempdir().unwrap();
        let mut writer = TreeWriter::new(root.path(), FileAccess::default()).unwrap();
        assert!(writer.write("a/b/c".as_ref(), b"1").unwrap());
        assert!(!writer.write("a/b/c".as_ref(), b"1").unwrap());
        assert!(writer.write("a/b/c".as_ref(), b"2").unwrap());
        assert_eq!(fs::read(root.path().join("a/b/c")).unwrap(), b"2");
        assert_eq!(fs::read_dir(root.path().join("a/b")).unwrap().count(), 1, "no leftovers");
    }

    #[test]
    fn symlinks_cannot_escape_the_directory() {
        let root = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(outside.path(), root.path().join("link")).unwrap();
        std::os::unix::fs::symlink(outside.path().join("target"), root.path().join("file")).unwrap();
        let mut writer = TreeWriter::new(root.path(), FileAccess::default()).unwrap();
        assert!(writer.write("link/x".as_ref(), b"1").is_err());
        assert!(writer.write("file".as_ref(), b"1").unwrap());
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
        assert!(fs::symlink_metadata(root.path().join("file")).unwrap().is_file());
    }

    #[test]
    fn keys_that_cannot_be_files_are_counted() {
        let root = tempfile::tempdir().unwrap();
        let mut writer = TreeWriter::new(root.path(), FileAccess::default()).unwrap();
        let mut summary = KvExportSummary::default();
        let keys: Vec<Vec<u8>> =
            ["p/a", "p/a/b", "p/../x", "p/d/", "p/e"].iter().map(|key| key.as_bytes().to_vec()).collect();
        let needed = writer.needed_paths(&keys, 2);
        let files = writer.plan(&keys, 2, &needed, &mut summary).unwrap();
        let paths: Vec<_> = files.iter().map(|(_, path)| path.to_str().unwrap()).collect();
        assert_eq!(paths, ["a/b", "e"]);
        assert_eq!((summary.unmappable, summary.directories), (2, 1));
        assert!(root.path().join("d").is_dir());
    }
}
