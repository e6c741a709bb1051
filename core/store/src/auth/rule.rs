//! Defines rules and the permissions that are checked against them. Both apply verbs to names of one resource type.

use minicbor::{Decode, Encode};

use crate::ids::{Key, ResourceType};

/// A class of operations that a rule can allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Verb {
    /// Read, list, watch and wait.
    #[n(0)]
    Read,
    #[n(1)]
    Write,
    /// Take away what other clients hold.
    #[n(2)]
    Break,
    /// Delete an object or its contents.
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

/// A set of names within one resource type. Each is given as a key: the type byte, then the name as clients write it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum NameSet {
    #[n(0)]
    One(#[n(0)] Key),
    #[n(1)]
    Prefix(#[n(0)] Key),
    /// From the first name (inclusive) to the second (exclusive). `None` is the end of the resource type.
    #[n(2)]
    Range(#[n(0)] Key, #[n(1)] Option<Key>),
}

impl NameSet {
    /// All names of a resource type.
    #[must_use]
    pub fn all(resource_type: ResourceType) -> Self {
        Self::Prefix(Key::new(resource_type, &[]))
    }

    #[must_use]
    pub fn first(&self) -> &Key {
        let (Self::One(first) | Self::Prefix(first) | Self::Range(first, _)) = self;
        first
    }

    /// Returns the exclusive upper bound of the set.
    #[must_use]
    pub fn end(&self) -> Key {
        let first = self.first();
        let last = Key::new(ResourceType(first.resource_type().0.saturating_add(1)), &[]);
        match self {
            Self::One(_) => first.extended(&[&[0]]),
            Self::Prefix(_) => Key::after_prefix(first.as_bytes()).unwrap_or(last),
            // A range that ends before its start is empty, but still requires permission for the start.
            Self::Range(_, Some(end)) => end.clone().min(last).max(first.extended(&[&[0]])),
            Self::Range(_, None) => last,
        }
    }

    /// Returns the same names in another resource type.
    #[must_use]
    pub fn with_resource_type(&self, resource_type: ResourceType) -> Self {
        let moved = |key: &Key| Key::new(resource_type, key.name());
        match self {
            Self::One(key) => Self::One(moved(key)),
            Self::Prefix(key) => Self::Prefix(moved(key)),
            Self::Range(start, end) => Self::Range(moved(start), end.as_ref().map(moved)),
        }
    }
}

/// A rule of a role. It allows some verbs on a set of names.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Rule {
    #[n(0)]
    pub verbs: Verbs,
    /// Names in one resource type, or in [`ResourceType::ANY`].
    #[n(1)]
    pub names: NameSet,
}

impl Rule {
    /// The rule that makes a principal an administrator.
    #[must_use]
    pub fn admin() -> Self {
        Self { verbs: Verbs::default().with(Verb::Admin), names: NameSet::all(ResourceType::ANY) }
    }

    pub(super) fn allows(&self, verb: Verb) -> bool {
        self.verbs.has(verb) || self.verbs.has(Verb::Admin)
    }

    /// Expands the rule's names to one set per resource type. Teams do not choose the names of sessions or of the
    /// cluster, so a wildcard rule includes those two types only if it covers all names.
    pub(super) fn expand(&self) -> Vec<NameSet> {
        if self.names.first().resource_type() != ResourceType::ANY {
            return vec![self.names.clone()];
        }
        let is_all = self.names == NameSet::all(ResourceType::ANY);
        let reaches = |resource_type: &ResourceType| match *resource_type {
            ResourceType::AUTH => false,
            ResourceType::SESSION | ResourceType::CLUSTER => is_all,
            _ => true,
        };
        (b'a'..=b'z')
            .map(ResourceType)
            .filter(reaches)
            .map(|resource_type| self.names.with_resource_type(resource_type))
            .collect()
    }
}

/// A permission that a request requires: one verb on a set of names.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RequiredPermission {
    #[n(0)]
    pub verb: Verb,
    #[n(1)]
    pub names: NameSet,
}

impl Verb {
    #[must_use]
    pub fn on(self, names: NameSet) -> RequiredPermission {
        RequiredPermission { verb: self, names }
    }
}

impl RequiredPermission {
    /// The permission that only administrators have.
    #[must_use]
    pub fn admin() -> Self {
        Verb::Admin.on(NameSet::all(ResourceType::ANY))
    }
}

/// A part of administration that a role can have without `admin *`.
///
/// Each is a name in [`ResourceType::AUTH`], which no wildcard rule covers.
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
    pub fn permission(self) -> RequiredPermission {
        let verb = if matches!(self, Self::Backup | Self::ReadAccess) { Verb::Read } else { Verb::Write };
        verb.on(NameSet::One(Key::new(ResourceType::AUTH, self.name().as_bytes())))
    }
}

impl From<RequiredPermission> for Rule {
    fn from(RequiredPermission { verb, names }: RequiredPermission) -> Self {
        Self { verbs: Verbs::default().with(verb), names }
    }
}
