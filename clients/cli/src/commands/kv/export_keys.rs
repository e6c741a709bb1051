//! Reads the keys of `kv export` at one revision: from the history or, if that is compacted, from their kept versions.

use std::collections::{BTreeMap, BTreeSet};

use coracle_client::Kv;
use coracle_client::api::{ErrorCode, Value};

use crate::support::bytes_arg::readable;
use crate::support::exit::Failure;

pub struct ExportKeys {
    /// In order.
    pub keys: Vec<Vec<u8>>,
    pub revision: u64,
    /// The revision at which values are read, except for those in `replaced`.
    readable_revision: u64,
    replaced: BTreeMap<Vec<u8>, Value>,
}

impl ExportKeys {
    pub async fn list(kv: &Kv, prefix: &[u8], revision: Option<u64>) -> Result<Self, Failure> {
        let current = kv.list(prefix).keys_only().limit(1000);
        let wanted = revision.map_or(current.clone(), |revision| current.clone().revision(revision));
        let (page, changes) = match (wanted.read_all().await, revision) {
            (Err(compacted), Some(revision)) if compacted.error_code() == Some(ErrorCode::Compacted) => {
                let mut page = current.read_all().await?;
                // A diff omits a key with a session if its old version is gone.
                page.items.retain(|it| it.session.is_none() || it.create_revision <= revision);
                match kv.prefix_versions(prefix).diff(revision).to(page.revision).await {
                    // The prefix is not versioned, or the server is too old to have the route.
                    Err(error) if error.problem().is_some_and(|it| matches!(it.status, 400 | 404)) => {
                        return Err(compacted.into());
                    }
                    diff => (page, diff?.items),
                }
            }
            (page, _) => (page?, Vec::new()),
        };

        let expiring = page.items.iter().filter(|entry| entry.expires_at.is_some()).count();
        if expiring > 0 {
            report!(
                "coracle: warning: files have no deadline, so importing them makes keys permanent expiring={expiring}"
            );
        }

        let mut keys: BTreeSet<_> = page.items.iter().map(|entry| entry.key.as_bytes().to_vec()).collect();
        let mut replaced = BTreeMap::new();
        for change in changes {
            let key = change.key.as_bytes().to_vec();
            keys.remove(&key);
            replaced.extend(change.before.map(|entry| (key, entry.value.unwrap_or_else(|| "".into()))));
        }
        keys.extend(replaced.keys().cloned());

        let revision = revision.unwrap_or(page.revision);
        Ok(Self { keys: keys.into_iter().collect(), revision, readable_revision: page.revision, replaced })
    }

    pub async fn read(&self, kv: &Kv, key: &[u8]) -> Result<Value, Failure> {
        if let Some(value) = self.replaced.get(key) {
            return Ok(value.clone());
        }
        let revision = self.readable_revision;
        match kv.get(key).revision(revision).await {
            Ok(Some(entry)) => Ok(entry.value.unwrap_or_else(|| "".into())),
            Ok(None) => Err(Failure::Other(format!(
                "the key was listed, but was not found when it was read key={}",
                readable(key)
            ))),
            Err(error) if error.error_code() == Some(ErrorCode::Compacted) => Err(Failure::Other(format!(
                "revision {revision} was compacted during the export; run the command again to continue"
            ))),
            Err(error) => Err(error.into()),
        }
    }
}
