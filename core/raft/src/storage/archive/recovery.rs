//! Builds the catalog at startup. It reads the summary of each index, and scans only segments without a usable one.
//!
//! Changes after the checkpoint's tail start are discarded, whether they are torn or not. Replaying the log evicts
//! them again.

use std::collections::BTreeSet;
use std::io;

use coracle_store::Revision;

use super::catalog::{Catalog, Segment};
use super::frame::{Directory, FileKind};
use super::index::{self, IndexFile};
use super::segment;

pub(super) fn recover(directory: &Directory, compacted: Revision, end: Revision) -> io::Result<Catalog> {
    let mut catalog = Catalog { compacted, end, ..Catalog::default() };
    let names = match directory.files.list(&directory.path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(catalog),
        listed => listed?,
    };

    let files: Vec<_> = names.iter().filter_map(|name| FileKind::parse(name)).collect();
    let numbers: BTreeSet<u64> =
        files.iter().filter(|(_, kind)| *kind == FileKind::Blocks).map(|(number, _)| *number).collect();
    for (number, kind) in files {
        if kind == FileKind::NewIndex || !numbers.contains(&number) {
            directory.remove(number, kind)?;
        }
    }

    // Newest first, so that of two segments with the same revision, the one that replaced the other is used.
    for number in numbers.into_iter().rev() {
        if !load_sealed(directory, number, &mut catalog) {
            load_unsealed(directory, number, &mut catalog)?;
        }
    }

    for (after, upto) in catalog.holes() {
        tracing::info!(
            first = after.next().0,
            last = upto.0,
            "the history archive lacks revisions; they cannot be read here until they are fetched from a peer or compacted"
        );
    }
    Ok(catalog)
}

/// Adds a segment by its index file. Returns `false` if the index is missing, unreadable or reaches beyond the end.
fn load_sealed(directory: &Directory, number: u64, catalog: &mut Catalog) -> bool {
    let IndexFile { file, summary } = match IndexFile::open(directory, number) {
        Ok(index) => index,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return false,
        Err(error) => {
            let file = directory.path_of(number, FileKind::Index);
            tracing::warn!(%error, file = %file.display(), "a history index is unreadable, damaged or from another data directory; rebuilding it");
            return false;
        }
    };

    let (kept, beyond): (Vec<_>, Vec<_>) = summary.runs.into_iter().partition(|run| run.last <= catalog.end);
    if beyond.iter().any(|run| run.after < catalog.end) || (!beyond.is_empty() && !kept.is_empty()) {
        return false;
    }

    // The writer deletes a segment that has no part.
    catalog
        .segments
        .insert(number, Segment { length: summary.segment_bytes, index_bytes: file.length, open: None });
    for run in kept {
        catalog.add_run(number, run);
    }
    true
}

fn load_unsealed(directory: &Directory, number: u64, catalog: &mut Catalog) -> io::Result<()> {
    directory.remove(number, FileKind::Index)?;
    let scanned = segment::scan(directory, number, catalog.end)?;
    catalog.add_blocks(number, &scanned.blocks, scanned.length);
    // Seal it now, so that memory stays bounded if many indexes are lost. After a failure, the writer tries again.
    if !scanned.blocks.is_empty()
        && let Ok(index_bytes) = index::write(directory, number, &scanned.blocks, scanned.length)
    {
        catalog.segments.insert(number, Segment { length: scanned.length, index_bytes, open: None });
    }
    Ok(())
}
