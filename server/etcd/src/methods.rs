//! The table of v3 methods. Each row has the gRPC path, the JSON path, the handler and the required access.
//!
//! A row that names no access requires an administrator.

use bytes::Bytes;
use coracle_store::access::Verb::{Configure, Read};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt};

use crate::auth::{roles, users};
use crate::call::{Answer, Call};
use crate::gate::Access::{
    self, Anybody, Cluster, Inspects, Joins, Reads, Rescues, SavesBackup, Unasked, Writes,
};
use crate::{auth, cluster, kv, lease, line, maintenance, snapshot, watch};

/// A stream of messages in the encoding of their call. It ends at the first error.
pub type Requests = BoxStream<'static, Answer<Bytes>>;
pub type Answers = BoxStream<'static, Answer<Vec<u8>>>;

pub struct Method {
    pub grpc: &'static str,
    pub json: &'static str,
    pub run: Run,
    pub access: Access,
}

pub enum Run {
    /// One request, one response.
    Once(fn(Call, Bytes) -> BoxFuture<'static, Answer<Vec<u8>>>),
    /// One request, a stream of responses.
    Answers(fn(Call, Bytes) -> BoxFuture<'static, Answer<Answers>>),
    /// A stream of requests and a stream of responses.
    Both(fn(Call, Requests) -> Answer<Answers>),
}

macro_rules! run {
    (once $run:path) => {
        Run::Once(|call, bytes| {
            let dialect = call.dialect;
            async move { Ok(dialect.encode($run(call, dialect.read(bytes)?).await?).await) }.boxed()
        })
    };
    (answers $run:path) => {
        Run::Answers(|mut call, bytes| {
            let dialect = call.dialect;
            call.leave_place();
            async move { Ok($run(call, dialect.read(bytes)?).await?.map_ok(move |it| dialect.write(&it)).boxed()) }.boxed()
        })
    };
    (both $run:path) => {
        Run::Both(|mut call, requests| {
            let dialect = call.dialect;
            call.leave_place();
            let requests = requests.map(move |bytes| dialect.read(bytes?));
            Ok($run(call, requests)?.map_ok(move |it| dialect.write(&it)).boxed())
        })
    };
}

macro_rules! methods {
    ($($grpc:literal $json:literal $kind:ident $run:path $(, $access:expr)?;)*) => {
        static METHODS: &[Method] = &[$(Method {
            grpc: $grpc,
            json: $json,
            run: run!($kind $run),
            access: [$($access,)? Access::Administers][0],
        },)*];
    };
}

methods! {
    "/etcdserverpb.KV/Range" "/v3/kv/range" once kv::range, Reads;
    "/etcdserverpb.KV/Put" "/v3/kv/put" once kv::put, Writes;
    "/etcdserverpb.KV/Txn" "/v3/kv/txn" once kv::txn, Writes;
    "/etcdserverpb.KV/DeleteRange" "/v3/kv/deleterange" once kv::delete, Writes;
    "/etcdserverpb.KV/Compact" "/v3/kv/compaction" once kv::compact, Cluster(Configure);
    "/etcdserverpb.KV/RangeStream" "" answers kv::range_stream, Reads;
    "/etcdserverpb.Watch/Watch" "/v3/watch" both watch::watch, Reads;
    "/etcdserverpb.Lease/LeaseGrant" "/v3/lease/grant" once lease::grant, Writes;
    "/etcdserverpb.Lease/LeaseRevoke" "/v3/lease/revoke" once lease::revoke, Writes;
    "/etcdserverpb.Lease/LeaseKeepAlive" "/v3/lease/keepalive" both lease::keep_alive, Reads;
    "/etcdserverpb.Lease/LeaseTimeToLive" "/v3/lease/timetolive" once lease::time_to_live, Reads;
    "/etcdserverpb.Lease/LeaseLeases" "/v3/lease/leases" once lease::leases, Reads;
    "/v3lockpb.Lock/Lock" "/v3/lock/lock" once line::lock, Writes;
    "/v3lockpb.Lock/Unlock" "/v3/lock/unlock" once line::unlock, Writes;
    "/v3electionpb.Election/Campaign" "/v3/election/campaign" once line::campaign, Writes;
    "/v3electionpb.Election/Proclaim" "/v3/election/proclaim" once line::proclaim, Writes;
    "/v3electionpb.Election/Leader" "/v3/election/leader" once line::leader, Reads;
    "/v3electionpb.Election/Observe" "/v3/election/observe" answers line::observe, Reads;
    "/v3electionpb.Election/Resign" "/v3/election/resign" once line::resign, Writes;
    "/etcdserverpb.Cluster/MemberList" "/v3/cluster/member/list" once cluster::list, Anybody;
    "/etcdserverpb.Cluster/MemberAdd" "/v3/cluster/member/add" once cluster::add, Joins;
    "/etcdserverpb.Cluster/MemberRemove" "/v3/cluster/member/remove" once cluster::remove;
    "/etcdserverpb.Cluster/MemberPromote" "/v3/cluster/member/promote" once cluster::promote;
    "/etcdserverpb.Cluster/MemberUpdate" "/v3/cluster/member/update" once cluster::update;
    "/etcdserverpb.Maintenance/Status" "/v3/maintenance/status" once maintenance::status, Reads;
    "/etcdserverpb.Maintenance/Alarm" "/v3/maintenance/alarm" once maintenance::alarm, Reads;
    "/etcdserverpb.Maintenance/Defragment" "/v3/maintenance/defragment" once maintenance::defragment, Rescues;
    "/etcdserverpb.Maintenance/Hash" "/v3/maintenance/hash" once maintenance::hash, Cluster(Read);
    "/etcdserverpb.Maintenance/HashKV" "/v3/maintenance/hashkv" once maintenance::hash_kv, Cluster(Read);
    "/etcdserverpb.Maintenance/Snapshot" "/v3/maintenance/snapshot" answers snapshot::snapshot, SavesBackup;
    "/etcdserverpb.Maintenance/MoveLeader" "/v3/maintenance/transfer-leadership" once cluster::move_leader;
    "/etcdserverpb.Maintenance/Downgrade" "/v3/maintenance/downgrade" once maintenance::downgrade;
    "/grpc.health.v1.Health/Check" "" once maintenance::check, Unasked;
    "/etcdserverpb.Auth/AuthStatus" "/v3/auth/status" once auth::status, Anybody;
    "/etcdserverpb.Auth/AuthDisable" "/v3/auth/disable" once auth::disable;
    "/etcdserverpb.Auth/AuthEnable" "/v3/auth/enable" once auth::enable;
    "/etcdserverpb.Auth/Authenticate" "/v3/auth/authenticate" once auth::authenticate, Unasked;
    "/etcdserverpb.Auth/UserList" "/v3/auth/user/list" once users::list, Inspects;
    "/etcdserverpb.Auth/UserAdd" "/v3/auth/user/add" once users::add;
    "/etcdserverpb.Auth/UserGet" "/v3/auth/user/get" once users::get, Reads;
    "/etcdserverpb.Auth/UserDelete" "/v3/auth/user/delete" once users::delete;
    "/etcdserverpb.Auth/UserChangePassword" "/v3/auth/user/changepw" once users::change_password;
    "/etcdserverpb.Auth/UserGrantRole" "/v3/auth/user/grant" once users::grant;
    "/etcdserverpb.Auth/UserRevokeRole" "/v3/auth/user/revoke" once users::revoke;
    "/etcdserverpb.Auth/RoleList" "/v3/auth/role/list" once roles::list, Inspects;
    "/etcdserverpb.Auth/RoleAdd" "/v3/auth/role/add" once roles::add;
    "/etcdserverpb.Auth/RoleGet" "/v3/auth/role/get" once roles::get, Reads;
    "/etcdserverpb.Auth/RoleDelete" "/v3/auth/role/delete" once roles::delete;
    "/etcdserverpb.Auth/RoleGrantPermission" "/v3/auth/role/grant" once roles::grant;
    "/etcdserverpb.Auth/RoleRevokePermission" "/v3/auth/role/revoke" once roles::revoke;
    "" "/v3/coracle/leap" once kv::leap;
}

pub fn by_grpc(path: &str) -> Option<&'static Method> {
    METHODS.iter().find(|method| method.grpc == path)
}

/// Finds a method by the path after the version prefix. Older clients use `kv/lease/…` for the lease methods.
pub fn by_json(path: &str) -> Option<&'static Method> {
    let path = path.strip_prefix("kv/").filter(|rest| rest.starts_with("lease/")).unwrap_or(path);
    METHODS.iter().find(|method| method.json.strip_prefix("/v3/") == Some(path))
}

impl Method {
    pub fn waits(&self) -> bool {
        matches!(self.json, "/v3/lock/lock" | "/v3/election/campaign")
    }

    pub fn is_watch(&self) -> bool {
        self.json == "/v3/watch"
    }

    /// Whether the method releases something or keeps it alive. A caller's limits never reject such a method.
    pub fn frees(&self) -> bool {
        let verbs = ["/deleterange", "/compaction", "/revoke", "/keepalive", "/unlock", "/resign"];
        verbs.iter().any(|verb| self.json.ends_with(verb))
    }

    /// Whether the call counts against the caller's rate limit before it runs. A transaction is counted by its handler
    /// instead, because it may contain only deletes.
    pub fn is_counted(&self) -> bool {
        !self.frees() && self.json != "/v3/kv/txn"
    }

    /// Whether a non-retryable error from this method ends a stream. That includes `Authenticate`, because the Go
    /// client logs in each time that it opens or resumes a stream.
    pub fn carries_streams(&self) -> bool {
        !matches!(self.run, Run::Once(_)) || self.json == "/v3/auth/authenticate"
    }

    /// Whether a client may retry the method without involving the application. This includes renewals and logins.
    pub fn is_repeatable(&self) -> bool {
        self.access.reads() || matches!(self.access, Anybody | Unasked)
    }

    /// Whether the method is admitted even under overload: releases, renewals, and the status calls that operators
    /// need. Watches count against `--max-streams` instead.
    pub fn is_always_taken(&self) -> bool {
        self.frees()
            || self.is_watch()
            || self.grpc.ends_with("/Check")
            || self.json.ends_with("/status")
            || self.json.ends_with("/alarm")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_method_has_its_row_in_the_docs() {
        let page = include_str!("../../../docs/migration/etcd-compatibility.md");
        for method in METHODS {
            let name = method.grpc.rsplit_once('/').map_or(method.json, |(_, name)| name);
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
