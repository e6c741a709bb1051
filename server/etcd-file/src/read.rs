//! Reads the current state from a snapshot or database: the newest change of each key, unless it is a delete.

use std::collections::BTreeMap;
use std::io::{Read, Seek, SeekFrom};

use prost::Message;
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};

use crate::bolt::{BoltBucket, BoltReader};
use crate::schema::{self, KeyValue, LeaseRecord, RevisionKey, RoleRecord, UserRecord};
use crate::{Error, Lease, SnapshotContents};

const CHECKSUM_BYTES: u64 = SHA256_OUTPUT_LEN as u64;
/// A database's size is a multiple of this, so the remainder shows whether a checksum follows it.
const SECTOR_BYTES: u64 = 512;

/// Returns whether a valid file of this length is a snapshot, which ends with a checksum, and not a member's database.
#[must_use]
pub fn is_snapshot(length: u64) -> bool {
    length % SECTOR_BYTES == CHECKSUM_BYTES
}

/// Reads all leases, users and roles, and the keys that start with `prefix` in key order.
///
/// # Errors
/// If the file is not an etcd snapshot or database, or is truncated or damaged. Without a checksum, damage inside a
/// key or value cannot be detected.
pub fn read(file: &mut (impl Read + Seek), prefix: &[u8]) -> Result<SnapshotContents, Error> {
    let length = file.seek(SeekFrom::End(0))?;
    let bytes = BoltReader::open(file, length)?.bytes();
    match length % SECTOR_BYTES {
        0 => {}
        CHECKSUM_BYTES => verify(file, length - CHECKSUM_BYTES)?,
        _ if length < bytes + CHECKSUM_BYTES => {
            return Err(Error::Truncated { has: length, needs: bytes + CHECKSUM_BYTES });
        }
        _ => return Err(Error::NotEtcd("the data after its last page is not a checksum")),
    }

    let mut database = BoltReader::open(file, length)?;
    let mut buckets = database.buckets()?;
    let mut bucket =
        |name| buckets.remove(name).ok_or(Error::NotEtcd("it is a bbolt file without etcd's buckets"));
    let mut contents = keys(&mut database, bucket(schema::KEYS)?, prefix)?;

    database.rows(bucket(schema::LEASES)?, |row| {
        let granted = LeaseRecord::decode(row.value).ok().filter(|lease| lease.id.to_be_bytes() == row.key);
        let LeaseRecord { id, ttl } = granted.ok_or("a lease cannot be decoded")?;
        contents.leases.push(Lease { id, ttl });
        Ok(())
    })?;

    database.rows(bucket(schema::META)?, |row| {
        if schema::COMPACTED.contains(&row.key) {
            let compacted = RevisionKey::decode(row.value).ok_or("the compact revision is invalid")?;
            // Compaction may have removed the newest changes, if they were deletes.
            if compacted.revision > contents.revision {
                contents.revision = compacted.revision;
                contents.deleted = Vec::new();
            }
        }
        Ok(())
    })?;

    if let Ok(users) = bucket(schema::USERS) {
        database.rows(users, |row| {
            let user = UserRecord::decode(row.value).map_err(|_| "a user cannot be decoded")?;
            contents.access.users.insert(user.name, user.roles);
            Ok(())
        })?;
    }
    if let Ok(roles) = bucket(schema::ROLES) {
        database.rows(roles, |row| {
            let role = RoleRecord::decode(row.value).map_err(|_| "a role cannot be decoded")?;
            contents.access.roles.insert(role.name, role.permissions);
            Ok(())
        })?;
    }
    Ok(contents)
}

/// Returns the index of the last log entry that a member's database has applied, or 0, and whether it counts all
/// entries. etcd 3.4 counts only those that changed something.
///
/// # Errors
/// As [`read`].
pub fn applied_index(file: &mut (impl Read + Seek)) -> Result<(u64, bool), Error> {
    let length = file.seek(SeekFrom::End(0))?;
    let mut database = BoltReader::open(file, length)?;
    let mut index = 0;
    let mut counts_all = false;
    if let Some(meta) = database.buckets()?.remove(schema::META) {
        database.rows(meta, |row| {
            counts_all |= row.key == schema::APPLIED_TERM;
            if row.key == schema::APPLIED_INDEX {
                index = u64::from_be_bytes(row.value.try_into().map_err(|_| "the applied index is invalid")?);
            }
            Ok(())
        })?;
    }
    Ok((index, counts_all))
}

fn keys<F: Read + Seek>(
    database: &mut BoltReader<F>,
    bucket: BoltBucket,
    prefix: &[u8],
) -> Result<SnapshotContents, Error> {
    let mut newest = BTreeMap::new();
    let mut deleted = Vec::new();
    let mut revision = 1;

    database.rows(bucket, |row| {
        let position = RevisionKey::decode(row.key).ok_or("a revision is invalid")?;
        let entry = KeyValue::decode(row.value).map_err(|_| "a key cannot be decoded")?.into_entry();
        if position.revision > revision {
            revision = position.revision;
            deleted.clear();
        }

        // A row without a key only marks a revision: `etcdutl snapshot restore --bump-revision` leaves one.
        if entry.key.is_empty() || !entry.key.starts_with(prefix) {
            return Ok(());
        }
        if position.is_delete {
            newest.remove(&entry.key);
            deleted.push(entry.key);
        } else if entry.mod_revision == position.revision {
            newest.insert(entry.key.clone(), entry);
        } else {
            return Err("a key is stored under a revision other than its mod_revision");
        }
        Ok(())
    })?;

    Ok(SnapshotContents {
        revision,
        keys: newest.into_values().collect(),
        deleted,
        ..SnapshotContents::default()
    })
}

fn verify(file: &mut (impl Read + Seek), bytes: u64) -> Result<(), Error> {
    let mut hash = Context::new(&SHA256);
    let mut chunk = Vec::new();
    file.rewind()?;
    let mut content = file.take(bytes);
    while content.by_ref().take(1 << 20).read_to_end(&mut chunk)? > 0 {
        hash.update(&chunk);
        chunk.clear();
    }
    let mut noted = [0; SHA256_OUTPUT_LEN];
    file.read_exact(&mut noted)?;
    if hash.finish().as_ref() == noted { Ok(()) } else { Err(Error::Checksum) }
}
