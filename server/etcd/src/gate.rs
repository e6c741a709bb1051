//! Authenticates and authorizes callers of gRPC, the JSON gateway and v2 before a method runs.
//!
//! The checks that follow the method are in [`response_guard`].

pub mod exit;

use std::sync::Arc;

use coracle_app::access::{Deed, Ending, Pass, Proof, Visitor, refusal_of};
use coracle_app::{App, Fault};
use coracle_store::Family;
use coracle_store::access::{Names, Need, Privilege, Verb};

/// The authentication and permissions that a method requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Credentials are ignored: the method reveals nothing, or checks a password itself.
    Unasked,
    /// Credentials are optional, because clients call the method before they log in. Anonymous callers see less.
    Anybody,
    /// An authenticated caller. The state machine authorizes the write when it applies the entry.
    Writes,
    /// An authenticated caller with the permissions that the method demands. They are checked again before the response
    /// is sent.
    Reads,
    /// The given verb on the `cluster` resource.
    Cluster(Verb),
    /// The permission to read the access configuration.
    Inspects,
    /// The permission to save a backup. It is checked like [`Self::AdminWithoutQuorum`].
    SavesBackup,
    /// The permission to add a node. It is checked like [`Self::Admin`].
    Joins,
    /// An administrator, confirmed by a linearizable read of the policy.
    Administers,
    /// Like [`Self::Admin`], but falls back to this node's copy of the policy, because these methods are needed most
    /// when there is no majority.
    Rescues,
}

impl Access {
    pub fn is_audited(self) -> bool {
        matches!(
            self,
            Self::Administers
                | Self::Rescues
                | Self::SavesBackup
                | Self::Joins
                | Self::Cluster(Verb::Configure)
        )
    }

    /// Whether the response contains data that no log entry has authorized.
    pub fn reads(self) -> bool {
        matches!(
            self,
            Self::Reads | Self::Inspects | Self::Rescues | Self::SavesBackup | Self::Cluster(Verb::Read)
        )
    }

    fn administrative_need(self) -> Need {
        match self {
            Self::Inspects => Privilege::ReadAccess.need(),
            Self::SavesBackup => Privilege::Backup.need(),
            Self::Joins => Privilege::Join.need(),
            _ => Need::everything(),
        }
    }
}

/// The client of one call, with its connection and auth context.
#[derive(Clone)]
pub struct Guest {
    pub app: App,
    pub visitor: Arc<Visitor>,
    pub pass: Pass,
    /// Authentication is enabled and the caller is anonymous, in a call that is [`MethodAccess::AuthOptional`].
    pub is_outsider: bool,
    /// The method or route, as the audit log records it.
    what: &'static str,
}

impl Guest {
    /// Creates a caller that has not been authenticated yet.
    pub fn new(app: App, visitor: Arc<Visitor>, what: &'static str) -> Self {
        Self { app, pass: visitor.pass(), visitor, is_outsider: false, what }
    }

    /// Authenticates the caller, counts the request against its rate limit unless `is_free`, and checks `access`.
    pub async fn enter(
        &mut self,
        access: Access,
        proof: &Proof,
        is_free: impl FnOnce() -> bool,
    ) -> Result<(), Fault> {
        if access == Access::Unasked {
            return Ok(());
        }
        match self.app.recognise(&self.visitor, proof) {
            Some(pass) => self.pass = pass,
            None => Box::pin(self.identify(access, proof)).await?,
        }
        if access != Access::Anybody {
            let is_setup = || ["/etcdserverpb.Auth/", "/v3/auth/"].iter().any(|it| self.what.starts_with(it));
            self.pass.start_trial(&self.app, self.what, is_setup);
        }
        self.pass.count_request(&self.app, is_free)?;
        match access {
            Access::Unasked | Access::Anybody | Access::Writes | Access::Reads => Ok(()),
            Access::Cluster(verb) => self.demand(|| verb.on(Names::all(Family::CLUSTER))).await,
            Access::Inspects
            | Access::SavesBackup
            | Access::Joins
            | Access::Administers
            | Access::Rescues => Box::pin(self.administer(access)).await,
        }
    }

    async fn identify(&mut self, access: Access, proof: &Proof) -> Result<(), Fault> {
        // A wrong password is never ignored, because it could then be guessed without an entry in the audit log.
        let may_stay_out = access == Access::Anybody && !matches!(proof, Proof::Password(..));
        if may_stay_out && !matches!(proof, Proof::Token(_)) {
            self.is_outsider = self.app.is_closed();
            return Ok(());
        }
        match self.app.identify(&self.visitor, proof).await {
            Ok(pass) => self.pass = pass,
            Err(_) if may_stay_out => self.is_outsider = true,
            Err(fault) => {
                self.pass = Pass::stranger(self.app.claimant(&self.visitor, proof));
                return Err(fault);
            }
        }
        Ok(())
    }

    /// Requires `admin *` or a part of it, for an operation that the state machine does not authorize.
    pub async fn administer(&self, access: Access) -> Result<(), Fault> {
        self.demand(|| access.administrative_need()).await?;
        match self.pass.confirm(&self.app).await {
            Err(_) if matches!(access, Access::Rescues | Access::SavesBackup) => self.pass.check(&self.app),
            confirmed => confirmed,
        }
    }

    /// Requires a permission. `need` is not evaluated for an anonymous caller while authentication is disabled.
    pub async fn demand(&self, need: impl FnOnce() -> Need) -> Result<(), Fault> {
        if self.pass.skips_checks() { Ok(()) } else { Box::pin(self.pass.demand(&self.app, need())).await }
    }

    /// Whether the caller may see the cluster's sizes and activity counters, which takes `read cluster`.
    pub fn sees_counts(&self) -> bool {
        !self.is_outsider && self.pass.sight().reads(|| Some(Names::all(Family::CLUSTER)))
    }

    /// Writes an audit entry for this call.
    pub fn audit(&self, detail: &str, ending: Ending) {
        let deed = Deed { visitor: &self.visitor, who: &self.pass.principal.0, what: self.what, detail };
        self.app.audit(deed, ending);
    }

    /// Writes an audit entry if `fault` means that the caller was denied. Returns whether it does.
    pub fn refused(&self, fault: &Fault) -> bool {
        let is_refusal = refusal_of(fault.code).is_some();
        if is_refusal {
            self.audit(&fault.detail, Ending::Failed(fault.code));
        }
        is_refusal
    }
}
