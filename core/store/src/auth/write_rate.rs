//! Limits how many bytes per second the principals of a role add to the history.
//!
//! All principals of a role share its allowance, and a write counts against each role of its principal. The accounting
//! is replicated and uses log time, so the limit is the same through every node and protocol.
//!
//! A write is accepted while the role is less than [`BURST`] ahead of its rate, and is charged afterwards. A write of
//! any size is therefore accepted eventually, and delays the writes that follow it.
//!
//! What the cluster writes on a role's behalf has an account of its own with the same rate. Other people can cause such
//! writes, and must not be able to stop the role's locks and keys.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::Denial;
use crate::command::{Action, Operation, Principal};
use crate::etcd::EtcdCommand;
use crate::ids::{Millis, Timestamp};
use crate::program::Program;
use crate::store::State;
use crate::txn::Txn;
use crate::view::View;

const NANOS_PER_MILLI: u64 = 1_000_000;
const NANOS_PER_SECOND: u64 = 1_000 * NANOS_PER_MILLI;
/// How far a role may be ahead of its rate before its writes are rejected, in nanoseconds.
const BURST: u64 = NANOS_PER_SECOND;
/// The same for what the cluster writes on its behalf. It is larger, so that accepted messages go before new ones.
const AUTOMATIC_BURST: u64 = 2 * BURST;
/// Exempt commands put a role at most this far ahead, so that a large deletion does not block its writes for hours.
const MAX_EXEMPT_DEBT: u64 = 10 * NANOS_PER_SECOND;

/// What a role has written ahead of its rate.
#[derive(Debug, Clone, Copy, Encode, Decode)]
pub(crate) struct WriteDebt {
    /// The rate at which the debt was computed. It does not apply while the role has another rate.
    #[n(0)]
    rate: u64,
    /// The log time, in nanoseconds, at which the writes so far would have ended at exactly that rate.
    #[n(1)]
    paid_until: u64,
    /// The same for the writes on its behalf.
    #[n(2)]
    automatic_until: Option<u64>,
}

impl WriteDebt {
    /// The nanoseconds by which the role's own writes are ahead of its rate.
    fn own(self, now: u64) -> u64 {
        self.paid_until.saturating_sub(now)
    }

    fn automatic(self, now: u64) -> u64 {
        self.automatic_until.unwrap_or(0).saturating_sub(now)
    }

    fn larger(self, now: u64) -> u64 {
        self.own(now).max(self.automatic(now))
    }
}

/// The debts by role name. A debt that is paid behaves like an absent one, and is not saved.
pub(crate) type WriteDebts = BTreeMap<Box<str>, WriteDebt>;

/// How write rates apply to a command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Treatment {
    /// None of the principal's roles has a write rate.
    #[default]
    Unlimited,
    /// The command is charged, but never rejected.
    Exempt,
    Limited,
}

#[derive(Default)]
pub(crate) struct WriteRates {
    debts: WriteDebts,
    /// For the command that is being applied.
    treatment: Treatment,
    /// Whether that command must also wait for the writes on behalf of its roles.
    yields_to_automatic: bool,
}

impl WriteRates {
    pub fn load(debts: Option<WriteDebts>) -> Self {
        Self { debts: debts.unwrap_or_default(), ..Self::default() }
    }

    /// The unpaid debts, for the head row.
    pub fn unpaid(&self, now: Timestamp) -> Option<WriteDebts> {
        let unpaid = self.debts.iter().filter(|(_, debt)| debt.larger(nanos(now)) > 0);
        Some(unpaid.map(|(role, debt)| (role.clone(), *debt)).collect())
            .filter(|it: &WriteDebts| !it.is_empty())
    }

    /// Whether the command that is being applied has to be charged.
    pub fn is_charging(&self) -> bool {
        self.treatment != Treatment::Unlimited
    }

    /// Lets the command that is being applied be rejected, even if its kind is exempt.
    pub fn end_exemption(&mut self) {
        if self.treatment == Treatment::Exempt {
            self.treatment = Treatment::Limited;
        }
    }

    fn debt(&self, role: &str, rate: u64, now: u64) -> WriteDebt {
        let debt = self.debts.get(role).filter(|debt| debt.rate == rate && debt.larger(now) > 0);
        debt.copied().unwrap_or(WriteDebt { rate, paid_until: 0, automatic_until: None })
    }

    fn set(&mut self, role: &str, debt: WriteDebt, now: u64) {
        if let Some(known) = self.debts.get_mut(role) {
            *known = debt;
        } else {
            self.debts.retain(|_, debt| debt.larger(now) > 0);
            self.debts.insert(role.into(), debt);
        }
    }
}

impl State {
    /// Decides how write rates apply to the command that is about to run.
    pub(crate) fn select_write_rates(
        &mut self,
        program: &dyn Program,
        principal: &Principal,
        action: &Action,
    ) {
        self.write_rates.yields_to_automatic = false;
        self.write_rates.treatment = if self.policy.write_rates(principal).next().is_none() {
            Treatment::Unlimited
        } else if is_exempt(action, program) {
            Treatment::Exempt
        } else {
            Treatment::Limited
        };
    }

    /// Charges a change of `bytes` to the principal's roles. If it is rejected, no role is charged.
    pub(crate) fn charge_write_rates(&mut self, principal: &Principal, bytes: u64) -> Result<(), Denial> {
        let Self { policy, write_rates: rates, now, .. } = self;
        let now = nanos(*now);
        let is_limited = rates.treatment == Treatment::Limited;
        let ahead = if rates.yields_to_automatic { WriteDebt::larger } else { WriteDebt::own };
        let roles = policy
            .write_rates(principal)
            .map(|(role, rate)| (ahead(rates.debt(role, rate, now), now), role, rate));
        if let Some((ahead, role, rate)) = roles.max().filter(|(ahead, ..)| is_limited && *ahead >= BURST) {
            return Err(Denial::WriteRateExceeded {
                role: role.into(),
                rate,
                wait: Millis((ahead - BURST) / NANOS_PER_MILLI + 1),
            });
        }

        for (role, rate) in policy.write_rates(principal) {
            let debt = rates.debt(role, rate, now);
            let before = debt.own(now);
            let after = before.saturating_add(cost(bytes, rate));
            let ahead = if is_limited { after } else { after.min(MAX_EXEMPT_DEBT).max(before) };
            rates.set(role, WriteDebt { paid_until: now.saturating_add(ahead), ..debt }, now);
        }
        Ok(())
    }
}

impl View<'_> {
    /// Returns the names of a principal's roles, so that their limits can outlast it.
    #[must_use]
    pub fn role_names(self, principal: &Principal) -> Vec<Box<str>> {
        self.state.policy.roles_of(principal).map(|(name, _)| name.into()).collect()
    }

    /// Returns when the cluster may next write on behalf of a role, or `None` while the role is at its byte limit. Its
    /// data of the resource type `exempt` does not count.
    #[must_use]
    pub fn role_may_write_at(self, role: &str, exempt: Option<crate::ResourceType>) -> Option<Timestamp> {
        let State { policy, write_rates, now, .. } = self.state;
        let debt = policy.write_rate_of(role).map(|rate| write_rates.debt(role, rate, nanos(*now)));
        let ahead = debt.map_or(0, |debt| debt.automatic(nanos(*now)));
        let wait = Millis(ahead.saturating_sub(AUTOMATIC_BURST).div_ceil(NANOS_PER_MILLI));
        (!policy.is_role_full(role, exempt)).then(|| now.after(wait))
    }
}

impl Txn<'_> {
    /// Charges bytes of history to the write rates of roles. Only an entry that cannot be rejected may call this.
    pub fn charge_roles<'r>(&mut self, roles: impl Iterator<Item = &'r str>, bytes: u64) {
        let now = nanos(self.now());
        for role in roles {
            let Some(rate) = self.state.policy.write_rate_of(role) else { continue };
            let debt = self.state.write_rates.debt(role, rate, now);
            let ahead = debt.automatic(now).saturating_add(cost(bytes, rate));
            let automatic_until = Some(now.saturating_add(ahead));
            self.state.write_rates.set(role, WriteDebt { automatic_until, ..debt }, now);
        }
    }

    /// Rejects this entry while the writes on behalf of the caller's roles are ahead of their rate, if it `may_add` to them.
    /// Only feature level 12 does that.
    pub fn yield_to_automatic_writes(&mut self, may_add: impl FnOnce(View<'_>) -> bool) {
        if self.state.write_rates.is_charging() && may_add(self.view()) {
            self.state.write_rates.yields_to_automatic = true;
        }
    }
}

/// Returns the nanoseconds that writing `bytes` takes at a rate.
fn cost(bytes: u64, rate: u64) -> u64 {
    let cost = (u128::from(bytes) * u128::from(NANOS_PER_SECOND)).div_ceil(rate.max(1).into());
    cost.try_into().unwrap_or(u64::MAX)
}

/// A client can always free resources, and keep the sessions and leases that it needs for that.
fn is_exempt(action: &Action, program: &dyn Program) -> bool {
    matches!(action.unwrapped(), Action::Etcd(EtcdCommand::Grant(..)))
        || action.drains_with(&|operation| {
            matches!(operation, Operation::OpenSession(_) | Operation::UpdateSession(_))
                || operation.drains(program)
        })
}

fn nanos(time: Timestamp) -> u64 {
    time.0.saturating_mul(NANOS_PER_MILLI)
}
