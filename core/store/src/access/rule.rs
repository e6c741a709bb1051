//! A rule, and what it is asked for: verbs on names of a family.

use minicbor::{Decode, Encode};

use crate::ids::{Family, Key};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Verb {
    /// Also to list, to watch and to wait.
    #[n(0)]
    Read,
    #[n(1)]
    Write,
    /// Take from others what they hold.
    #[n(2)]
    Break,
    /// Throw an object away, or what is in it.
    #[n(3)]
    Purge,
    #[n(4)]
    Configure,
    /// All of the above. On everything, it also manages users and members and includes every [`Privilege`].
    #[n(5)]
    Admin,
}

impl Verb {
    pub const ALL: [Self; 6] =
        [Self::Read, Self::Write, Self::Break, Self::Purge, Self::Configure, Self::Admin];
}

/// A set of verbs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Verbs(#[n(0)] u8);

impl Verbs {
    #[must_use]
    pub fn with(self, verb: Verb) -> Self {
        Self(self.0 | 1 << verb as u8)
    }

    #[must_use]
    pub fn has(self, verb: Verb) -> bool {
        self == self.with(verb)
    }

    pub fn iter(self) -> impl Iterator<Item = Verb> {
        Verb::ALL.into_iter().filter(move |verb| self.has(*verb))
    }
}

impl FromIterator<Verb> for Verbs {
    fn from_iter<I: IntoIterator<Item = Verb>>(verbs: I) -> Self {
        verbs.into_iter().fold(Self::default(), Self::with)
    }
}

/// Names of one family, each as a key: the byte of the family, then the name as callers say it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Names {
    #[n(0)]
    One(#[n(0)] Key),
    #[n(1)]
    Prefix(#[n(0)] Key),
    /// From one on, before another; `None` is the end of the family.
    #[n(2)]
    Range(#[n(0)] Key, #[n(1)] Option<Key>),
}

impl Names {
    /// Every name of a family.
    #[must_use]
    pub fn all(family: Family) -> Self {
        Self::Prefix(Key::new(family, &[]))
    }

    #[must_use]
    pub fn first(&self) -> &Key {
        let (Self::One(first) | Self::Prefix(first) | Self::Range(first, _)) = self;
        first
    }

    /// The first key behind them.
    #[must_use]
    pub fn end(&self) -> Key {
        let first = self.first();
        let last = Key::new(Family(first.family().0.saturating_add(1)), &[]);
        match self {
            Self::One(_) => first.within(&[&[0]]),
            Self::Prefix(_) => Key::after_prefix(first.as_bytes()).unwrap_or(last),
            // An end before the start leaves nothing, and still asks for the start.
            Self::Range(_, Some(end)) => end.clone().min(last).max(first.within(&[&[0]])),
            Self::Range(_, None) => last,
        }
    }

    /// The same names in another family.
    #[must_use]
    pub fn of(&self, family: Family) -> Self {
        let moved = |key: &Key| Key::new(family, key.name());
        match self {
            Self::One(key) => Self::One(moved(key)),
            Self::Prefix(key) => Self::Prefix(moved(key)),
            Self::Range(start, end) => Self::Range(moved(start), end.as_ref().map(moved)),
        }
    }
}

/// What a role allows.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Rule {
    #[n(0)]
    pub verbs: Verbs,
    /// In one family, or in [`Family::ANY`].
    #[n(1)]
    pub names: Names,
}

impl Rule {
    /// The rule of administrators.
    #[must_use]
    pub fn everything() -> Self {
        Self { verbs: Verbs::default().with(Verb::Admin), names: Names::all(Family::ANY) }
    }

    pub(super) fn allows(&self, verb: Verb) -> bool {
        self.verbs.has(verb) || self.verbs.has(Verb::Admin)
    }

    /// Its names, family by family. Sessions and the cluster have no names that a team chooses: only a rule for all
    /// names reaches them.
    pub(super) fn spread(&self) -> Vec<Names> {
        if self.names.first().family() != Family::ANY {
            return vec![self.names.clone()];
        }
        let is_all = self.names == Names::all(Family::ANY);
        let reaches = |family: &Family| match *family {
            Family::ACCESS => false,
            Family::SESSION | Family::CLUSTER => is_all,
            _ => true,
        };
        (b'a'..=b'z').map(Family).filter(reaches).map(|family| self.names.of(family)).collect()
    }
}

/// What a call must be allowed.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Need {
    #[n(0)]
    pub verb: Verb,
    #[n(1)]
    pub names: Names,
}

impl Verb {
    #[must_use]
    pub fn on(self, names: Names) -> Need {
        Need { verb: self, names }
    }
}

impl Need {
    /// To be an administrator.
    #[must_use]
    pub fn everything() -> Self {
        Verb::Admin.on(Names::all(Family::ANY))
    }
}

/// A part of administration that a role can have without `admin *`.
///
/// Each is a name in [`Family::ACCESS`], which no wildcard rule reaches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Privilege {
    /// Save a backup.
    Backup,
    /// Add a node to the cluster.
    Join,
    /// Read roles, users, and tokens without their secrets.
    ReadAccess,
    /// Restart the lifetime of one's own token by rotating it.
    RenewToken,
}

impl Privilege {
    pub const ALL: [Self; 4] = [Self::Backup, Self::Join, Self::ReadAccess, Self::RenewToken];

    /// Its resource name in a rule. These names are stored.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Join => "join",
            Self::ReadAccess => "access",
            Self::RenewToken => "own-token",
        }
    }

    #[must_use]
    pub fn need(self) -> Need {
        let verb = if matches!(self, Self::Backup | Self::ReadAccess) { Verb::Read } else { Verb::Write };
        verb.on(Names::One(Key::new(Family::ACCESS, self.name().as_bytes())))
    }
}

impl From<Need> for Rule {
    fn from(Need { verb, names }: Need) -> Self {
        Self { verbs: Verbs::default().with(verb), names }
    }
}
