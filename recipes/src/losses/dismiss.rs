//! Removes entries from the record of losses at an operator's request. A later loss creates a new entry.

use coracle_store::{Cause, Key, Rejection as StoreRejection, Txn, View};
use minicbor::{Decode, Encode};

use super::{ENTRY, Family, Object, RESOURCE_TYPE, close, overflow, overflow_key, read};
use crate::shared::{names, timer};
use crate::{Operation, Outcome, RecipeOperation, topic};

/// The operation that dismisses entries.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Dismiss(#[n(0)] pub Scope);

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Scope {
    #[n(0)]
    One(#[n(0)] Object),
    /// The objects whose names start with this prefix. For a subscription, that is the name of its topic or pattern.
    #[n(1)]
    Prefix(#[n(0)] Family, #[n(1)] Box<str>),
    #[n(2)]
    Overflow(#[n(0)] Family),
    /// One object or an overflow, unless it has lost more than this many messages. Requires feature level 13.
    #[n(3)]
    UpTo(#[n(0)] Box<Scope>, #[n(1)] u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Dismissed {
    #[n(0)]
    pub count: u64,
    /// Whether the operation must be repeated for the remaining entries.
    #[n(1)]
    pub has_more: bool,
}

impl From<Dismiss> for Operation {
    fn from(dismiss: Dismiss) -> Self {
        Self::Dismiss(dismiss)
    }
}

impl RecipeOperation for Dismiss {
    type Outcome = Dismissed;

    fn outcome(outcome: Outcome) -> Option<Dismissed> {
        match outcome {
            Outcome::Dismissed(dismissed) => Some(dismissed),
            _ => None,
        }
    }
}

pub(crate) fn dismiss(txn: &mut Txn<'_>, Dismiss(scope): &Dismiss) -> Result<Dismissed, StoreRejection> {
    if !txn.level().lists_losses() {
        return Err(StoreRejection::Malformed);
    }

    let was_listed = match scope {
        Scope::One(object) => close(txn, object).is_some(),
        Scope::Overflow(family) => txn.delete(&overflow_key(*family), Cause::Command),
        Scope::Prefix(family, prefix) => return Ok(dismiss_prefix(txn, *family, prefix)),
        Scope::UpTo(..) if !txn.level().bounds_dismissals() => return Err(StoreRejection::Malformed),
        Scope::UpTo(scope, most) if scope.lost_messages(txn.view()) <= *most => {
            return dismiss(txn, &Dismiss(Scope::clone(scope)));
        }
        Scope::UpTo(..) => false,
    };
    Ok(Dismissed { count: was_listed.into(), has_more: false })
}

impl Scope {
    /// Returns the number that the problem of one object, or of an overflow, shows. Any other scope has no bound.
    #[must_use]
    pub fn lost_messages(&self, view: View<'_>) -> u64 {
        let count = match self {
            Self::One(Object::Subscription(name)) => topic::subscription(view, name)
                .and_then(|it| topic::lost_messages(view, name, &it))
                .map(|it| it.count),
            Self::One(object) => read(view, object).map(|it| it.messages),
            Self::Overflow(family) => overflow(view, *family).map(|it| it.loss.messages),
            Self::Prefix(..) | Self::UpTo(..) => Some(u64::MAX),
        };
        count.unwrap_or(0)
    }
}

fn dismiss_prefix(txn: &mut Txn<'_>, family: Family, prefix: &str) -> Dismissed {
    let mut count = 0;
    while let Some(object) = first_with_prefix(txn.view(), family, prefix) {
        if count > 0 && timer::is_over_budget(txn) {
            return Dismissed { count, has_more: true };
        }
        close(txn, &object);
        count += 1;
    }
    Dismissed { count, has_more: false }
}

fn first_with_prefix(view: View<'_>, family: Family, prefix: &str) -> Option<Object> {
    let of_family = Key::new(RESOURCE_TYPE, &[ENTRY, family.resource_type().0]);
    let (key, _) = view.forward_from_prefix(of_family.extended(&[&names::encode_prefix(prefix)])).next()?;
    Object::from_key(&key.name()[1..])
}
