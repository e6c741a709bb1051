//! Decides whether a name without records exists.
//!
//! Resolvers go on to their next search domain only after NXDOMAIN, which also denies all names below (RFC 8020). So `api`
//! exists if the DNS role can see `api` or `team.api`. An object that it may not read changes no answer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coracle_host::config::dns::is_name;
use coracle_raft::node::Watch;
use coracle_recipes::{self as recipes, election, service};
use coracle_store::auth::{RequiredPermission, Rights, Verb};
use coracle_store::{ResourceType, Selection};
use futures::FutureExt;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::{Endpoints, LookupError, access};
use crate::App;

/// The number of names that one read of the state lists.
const SLICE: usize = 256;
/// An index is not rebuilt for this long per full slice, which bounds the CPU time that constant changes can cost.
const REUSE_PER_SLICE: Duration = Duration::from_millis(10);

#[derive(Clone, Copy)]
pub enum Family {
    Services,
    Elections,
}

impl Family {
    pub fn permission(self, name: &str) -> RequiredPermission {
        Verb::Read.on(recipes::auth::object(self.resource_type(), name))
    }

    pub fn exists(self, app: &App, name: &str) -> bool {
        self.names(app, name, None, 1) == [name]
    }

    fn resource_type(self) -> ResourceType {
        match self {
            Self::Services => service::RESOURCE_TYPE,
            Self::Elections => election::RESOURCE_TYPE,
        }
    }

    fn names(self, app: &App, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
        app.node.read(|store| match self {
            Self::Services => service::names(store.view(), prefix, after, limit),
            Self::Elections => election::names(store.view(), prefix, after, limit),
        })
    }
}

/// Returns an empty result if the name exists. `allowed` is the result of its authorization.
pub async fn empty_or_absent(
    app: &App,
    family: Family,
    name: &str,
    allowed: Result<(), LookupError>,
) -> Result<Arc<Endpoints>, LookupError> {
    let absent = match allowed {
        Ok(()) if family.exists(app, name) => return Ok(Arc::default()),
        Ok(()) => LookupError::NoSuchName,
        Err(denied @ LookupError::Denied(_)) => denied,
        Err(other) => return Err(other),
    };

    let mut cached = match family {
        Family::Services => app.dns.service_parents.0.lock().await,
        Family::Elections => app.dns.election_parents.0.lock().await,
    };
    let rights = access::enforced_rights(app).transpose().map_err(LookupError::NoRole)?;
    cached.take_if(|parents| parents.is_outdated(rights.as_ref()));
    if cached.is_none() {
        *cached = Some(Parents::read(app, family, rights).await);
    }

    if cached.as_ref().is_some_and(|parents| parents.contains(name)) {
        Ok(Arc::default())
    } else {
        Err(absent)
    }
}

/// Caches the parents of one family's visible names.
#[derive(Default)]
pub struct ParentIndex(Mutex<Option<Parents>>);

struct Parents {
    /// The labels are in reverse order, so that an ancestor is a prefix.
    reversed: BTreeSet<String>,
    rights: Option<Arc<Rights>>,
    watch: Watch,
    reuse_until: Instant,
}

impl Parents {
    async fn read(app: &App, family: Family, rights: Option<Arc<Rights>>) -> Self {
        let watch = app.node.watch(Selection::Prefix(vec![family.resource_type().0]));
        let mut reversed = BTreeSet::new();
        let mut after = None::<String>;
        let mut reuse = Duration::ZERO;

        loop {
            let mut names = family.names(app, "", after.as_deref(), SLICE);
            for name in &names {
                if let Some((_, parent)) = name.split_once('.')
                    && is_name(name)
                    && rights.as_ref().is_none_or(|rights| rights.allows(&family.permission(name)))
                {
                    reversed.insert(reverse(parent));
                }
            }

            if names.len() < SLICE {
                return Self { reversed, rights, watch, reuse_until: Instant::now() + reuse };
            }
            after = names.pop();
            reuse += REUSE_PER_SLICE;
            tokio::task::yield_now().await;
        }
    }

    fn is_outdated(&mut self, rights: Option<&Arc<Rights>>) -> bool {
        self.rights.as_ref().map(Arc::as_ptr) != rights.map(Arc::as_ptr)
            || (self.reuse_until <= Instant::now() && self.watch.changed().now_or_never().is_some())
    }

    fn contains(&self, name: &str) -> bool {
        let prefix = reverse(name);
        self.reversed.range(prefix.clone()..).next().is_some_and(|found| found.starts_with(&prefix))
    }
}

/// Turns `a.b` into `b.a.`.
fn reverse(name: &str) -> String {
    name.rsplit('.').flat_map(|label| [label, "."]).collect()
}
