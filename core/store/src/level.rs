//! The level of the log: by which rules an entry is applied.
//!
//! Replicas are equal because each applies the same entries by the same rules, and a node applies the end of its log
//! again whenever it starts. So a rule that gives another state for the same entry never replaces the one before it:
//! it begins at a level. The level is part of the state and rises by an entry of its own ([`crate::Action::Raise`]),
//! which the leader proposes once every member knows it. What stands before that entry is applied as it was.
//!
//! | level | since |
//! |---|---|
//! | 1 | format 1 |
//! | 2 | each grant has its own token, no entry's time grows with what lies there |
//! | 3 | requests are written down beside what they claim; a receiver has a second to collect its messages |
//! | 4 | dropped messages and permanent instances are counted; a delay must end in time; a break opens a closed lock; epochs |
//! | 5 | etcd's transactions, leases and compaction, and its keys of version 2; a huge change is not kept in the history; a key of any length is read, compared and deleted |
//! | 6 | users, roles and tokens; the entries of a closed cluster are judged |
//! | 7 | unreleased; `CHANGELOG.md` lists its rules |
//!
//! `txn.level() < Level::TWO` asks for the rules of before. What they do stands together, in `former` modules, and goes
//! when no log of that level has to be opened any more.

use minicbor::{Decode, Encode};

/// A level of the log. Levels only rise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct Level(#[n(0)] pub u8);

impl Level {
    /// Of a log in which nobody has raised it.
    pub const FIRST: Self = Self(1);
    pub const TWO: Self = Self(2);
    pub const THREE: Self = Self(3);
    pub const FOUR: Self = Self(4);
    pub const FIVE: Self = Self(5);
    pub const SIX: Self = Self(6);
    pub const SEVEN: Self = Self(7);
    /// The highest that this build can apply.
    pub const NEWEST: Self = Self::SEVEN;
}

impl Default for Level {
    fn default() -> Self {
        Self::FIRST
    }
}
