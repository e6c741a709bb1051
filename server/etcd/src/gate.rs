//! ① Who asks, and whether that one may: the one gate of gRPC, JSON and version 2. What is checked later: [`exit`].

pub mod exit;

use std::sync::Arc;

use coracle_app::access::{Deed, Ending, Pass, Proof, Visitor, refusal_of};
use coracle_app::{App, Fault};
use coracle_store::Family;
use coracle_store::access::{Names, Need, Privilege, Verb};

/// What a method needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Nothing, and nobody is asked for a name: it tells nothing, or has a password of its own.
    Unasked,
    /// Nothing, for clients ask it before they log in. An outsider is told less.
    Anybody,
    /// A name. The log judges the rest.
    Writes,
    /// A name, and what the method demands. That is judged again before the answer leaves.
    Reads,
    Cluster(Verb),
    /// The permission to read the access configuration.
    Inspects,
    /// The permission to save a backup. It is checked like [`Self::Rescues`].
    SavesBackup,
    /// The permission to add a node. It is checked like [`Self::Administers`].
    Joins,
    /// An administrator, by all that was acknowledged anywhere.
    Administers,
    /// The same; but without a majority, when it is needed most, by what this node knows.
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

    /// Whether its answer has what no entry of the log has judged.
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

/// The caller of one call.
#[derive(Clone)]
pub struct Guest {
    pub app: App,
    pub visitor: Arc<Visitor>,
    pub pass: Pass,
    /// A stranger to a closed cluster, in a call that is for [`Access::Anybody`].
    pub is_outsider: bool,
    /// What the audit log says that it has called.
    what: &'static str,
}

impl Guest {
    /// One who has not entered yet.
    pub fn new(app: App, visitor: Arc<Visitor>, what: &'static str) -> Self {
        Self { app, pass: visitor.pass(), visitor, is_outsider: false, what }
    }

    /// Find out who it is, count its request unless that `is_free`, and demand what the method needs.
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
        // A wrong password is never passed over: it could be guessed without a line in the audit log.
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

    /// Demand `admin *` or a part of it, for an operation that the log does not authorize.
    pub async fn administer(&self, access: Access) -> Result<(), Fault> {
        self.demand(|| access.administrative_need()).await?;
        match self.pass.confirm(&self.app).await {
            Err(_) if matches!(access, Access::Rescues | Access::SavesBackup) => self.pass.check(&self.app),
            confirmed => confirmed,
        }
    }

    /// Ask for a right. It is not even worked out for a stranger in an open cluster.
    pub async fn demand(&self, need: impl FnOnce() -> Need) -> Result<(), Fault> {
        if self.pass.skips_checks() { Ok(()) } else { Box::pin(self.pass.demand(&self.app, need())).await }
    }

    /// Whether it may be told how much the cluster holds and does.
    pub fn sees_counts(&self) -> bool {
        !self.is_outsider && self.pass.sight().reads(|| Some(Names::all(Family::CLUSTER)))
    }

    /// Write a line into the audit log.
    pub fn audit(&self, detail: &str, ending: Ending) {
        let deed = Deed { visitor: &self.visitor, who: &self.pass.principal.0, what: self.what, detail };
        self.app.audit(deed, ending);
    }

    /// Write one if this is a refusal of the caller. Answers whether it is.
    pub fn refused(&self, fault: &Fault) -> bool {
        let is_refusal = refusal_of(fault.code).is_some();
        if is_refusal {
            self.audit(&fault.detail, Ending::Failed(fault.code));
        }
        is_refusal
    }
}
