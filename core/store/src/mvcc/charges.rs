//! Computes what keys count against the quota, so that a byte of quota costs about the same memory whatever fills it.
//!
//! The indexes of sessions and claims are summed at every feature level, so raising the level needs no scan.

use crate::feature_level::FeatureLevel;
use crate::ids::{Key, ResourceType};
use crate::limits::{CLAIM_OVERHEAD, KEY_OVERHEAD, SESSION_OVERHEAD};
use crate::mvcc::record::Record;

/// The live bytes by the first byte of the keys.
pub(super) struct Charges(Box<[TypeCharge; 256]>);

#[derive(Clone, Copy, Default)]
struct TypeCharge {
    keys: u64,
    indexes: u64,
    counts_indexes: bool,
}

impl TypeCharge {
    fn total(&self) -> u64 {
        if self.counts_indexes { self.keys + self.indexes } else { self.keys }
    }
}

impl Default for Charges {
    fn default() -> Self {
        Self(Box::new([TypeCharge::default(); 256]))
    }
}

impl Charges {
    /// Plain keys and deliveries can have a session too, but they are no claims, and usually share it with many others.
    pub fn set_rules(&mut self, level: FeatureLevel, message_types: &[ResourceType]) {
        for (resource_type, charge) in (0..=u8::MAX).map(ResourceType).zip(self.0.iter_mut()) {
            let is_data = resource_type == ResourceType::KV || message_types.contains(&resource_type);
            charge.counts_indexes = level.charges_session_indexes() && !is_data;
        }
    }

    pub fn of(&self, resource_type: ResourceType) -> u64 {
        self.0[usize::from(resource_type.0)].total()
    }

    /// Counts a record, and returns its bytes.
    pub fn add(&mut self, key: &Key, record: &Record) -> u64 {
        let charge = &mut self.0[usize::from(key.resource_type().0)];
        let before = charge.total();
        charge.keys += quota_size(key, record.value.len());
        charge.indexes += index_size(key, record);
        charge.total() - before
    }

    /// Stops counting a record, and returns its bytes.
    pub fn remove(&mut self, key: &Key, record: &Record) -> u64 {
        let charge = &mut self.0[usize::from(key.resource_type().0)];
        let before = charge.total();
        charge.keys -= quota_size(key, record.value.len());
        charge.indexes -= index_size(key, record);
        before - charge.total()
    }
}

/// Bytes that a key counts without indexes. The byte limits of roles count only these.
pub(crate) fn quota_size(key: &Key, value_bytes: usize) -> u64 {
    (key.as_bytes().len() + value_bytes + KEY_OVERHEAD) as u64
}

fn index_size(key: &Key, record: &Record) -> u64 {
    if key.resource_type() == ResourceType::SESSION {
        (SESSION_OVERHEAD + record.value.len()) as u64
    } else if record.session().is_some() {
        (CLAIM_OVERHEAD + key.as_bytes().len()) as u64
    } else {
        0
    }
}
