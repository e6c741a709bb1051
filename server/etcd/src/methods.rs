//! ① Every method of version 3, one row each: its path for gRPC, its path for JSON, and what answers it.

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt};

use crate::call::{Answer, Call};
use crate::{auth, cluster, kv, lease, line, maintenance, snapshot, watch};

/// Messages in the dialect of their call. The first error is the last of them.
pub type Requests = BoxStream<'static, Answer<Bytes>>;
pub type Answers = BoxStream<'static, Answer<Vec<u8>>>;

pub struct Method {
    pub grpc: &'static str,
    pub json: &'static str,
    pub run: Run,
}

pub enum Run {
    /// One request, one answer.
    Once(fn(Call, Bytes) -> BoxFuture<'static, Answer<Vec<u8>>>),
    /// One request, a stream of answers.
    Answers(fn(Call, Bytes) -> BoxFuture<'static, Answer<Answers>>),
    /// Streams both ways.
    Both(fn(Call, Requests) -> Answer<Answers>),
}

macro_rules! run {
    (once $run:path) => {
        Run::Once(|call, bytes| {
            let dialect = call.dialect;
            async move { Ok(dialect.write(&$run(call, dialect.read(bytes)?).await?)) }.boxed()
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
    ($($grpc:literal $json:literal $kind:ident $run:path;)*) => {
        static METHODS: &[Method] = &[$(Method { grpc: $grpc, json: $json, run: run!($kind $run) },)*];
    };
}

methods! {
    "/etcdserverpb.KV/Range" "/v3/kv/range" once kv::range;
    "/etcdserverpb.KV/Put" "/v3/kv/put" once kv::put;
    "/etcdserverpb.KV/Txn" "/v3/kv/txn" once kv::txn;
    "/etcdserverpb.KV/DeleteRange" "/v3/kv/deleterange" once kv::delete;
    "/etcdserverpb.KV/Compact" "/v3/kv/compaction" once kv::compact;
    "/etcdserverpb.KV/RangeStream" "" answers kv::range_stream;
    "/etcdserverpb.Watch/Watch" "/v3/watch" both watch::watch;
    "/etcdserverpb.Lease/LeaseGrant" "/v3/lease/grant" once lease::grant;
    "/etcdserverpb.Lease/LeaseRevoke" "/v3/lease/revoke" once lease::revoke;
    "/etcdserverpb.Lease/LeaseKeepAlive" "/v3/lease/keepalive" both lease::keep_alive;
    "/etcdserverpb.Lease/LeaseTimeToLive" "/v3/lease/timetolive" once lease::time_to_live;
    "/etcdserverpb.Lease/LeaseLeases" "/v3/lease/leases" once lease::leases;
    "/v3lockpb.Lock/Lock" "/v3/lock/lock" once line::lock;
    "/v3lockpb.Lock/Unlock" "/v3/lock/unlock" once line::unlock;
    "/v3electionpb.Election/Campaign" "/v3/election/campaign" once line::campaign;
    "/v3electionpb.Election/Proclaim" "/v3/election/proclaim" once line::proclaim;
    "/v3electionpb.Election/Leader" "/v3/election/leader" once line::leader;
    "/v3electionpb.Election/Observe" "/v3/election/observe" answers line::observe;
    "/v3electionpb.Election/Resign" "/v3/election/resign" once line::resign;
    "/etcdserverpb.Cluster/MemberList" "/v3/cluster/member/list" once cluster::list;
    "/etcdserverpb.Cluster/MemberAdd" "/v3/cluster/member/add" once cluster::add;
    "/etcdserverpb.Cluster/MemberRemove" "/v3/cluster/member/remove" once cluster::remove;
    "/etcdserverpb.Cluster/MemberPromote" "/v3/cluster/member/promote" once cluster::promote;
    "/etcdserverpb.Cluster/MemberUpdate" "/v3/cluster/member/update" once cluster::update;
    "/etcdserverpb.Maintenance/Status" "/v3/maintenance/status" once maintenance::status;
    "/etcdserverpb.Maintenance/Alarm" "/v3/maintenance/alarm" once maintenance::alarm;
    "/etcdserverpb.Maintenance/Defragment" "/v3/maintenance/defragment" once maintenance::defragment;
    "/etcdserverpb.Maintenance/Hash" "/v3/maintenance/hash" once maintenance::hash;
    "/etcdserverpb.Maintenance/HashKV" "/v3/maintenance/hashkv" once maintenance::hash_kv;
    "/etcdserverpb.Maintenance/Snapshot" "/v3/maintenance/snapshot" answers snapshot::snapshot;
    "/etcdserverpb.Maintenance/MoveLeader" "/v3/maintenance/transfer-leadership" once cluster::move_leader;
    "/etcdserverpb.Maintenance/Downgrade" "/v3/maintenance/downgrade" once maintenance::downgrade;
    "/grpc.health.v1.Health/Check" "" once maintenance::check;
    "/etcdserverpb.Auth/AuthStatus" "/v3/auth/status" once auth::status;
    "/etcdserverpb.Auth/AuthDisable" "/v3/auth/disable" once auth::nothing;
    "/etcdserverpb.Auth/AuthEnable" "/v3/auth/enable" once auth::enable;
    "/etcdserverpb.Auth/Authenticate" "/v3/auth/authenticate" once auth::authenticate;
    "/etcdserverpb.Auth/UserList" "/v3/auth/user/list" once auth::nothing;
    "/etcdserverpb.Auth/UserAdd" "/v3/auth/user/add" once auth::add;
    "/etcdserverpb.Auth/UserGet" "/v3/auth/user/get" once auth::user;
    "/etcdserverpb.Auth/UserDelete" "/v3/auth/user/delete" once auth::user;
    "/etcdserverpb.Auth/UserChangePassword" "/v3/auth/user/changepw" once auth::user;
    "/etcdserverpb.Auth/UserGrantRole" "/v3/auth/user/grant" once auth::user;
    "/etcdserverpb.Auth/UserRevokeRole" "/v3/auth/user/revoke" once auth::user;
    "/etcdserverpb.Auth/RoleList" "/v3/auth/role/list" once auth::nothing;
    "/etcdserverpb.Auth/RoleAdd" "/v3/auth/role/add" once auth::add;
    "/etcdserverpb.Auth/RoleGet" "/v3/auth/role/get" once auth::role;
    "/etcdserverpb.Auth/RoleDelete" "/v3/auth/role/delete" once auth::role;
    "/etcdserverpb.Auth/RoleGrantPermission" "/v3/auth/role/grant" once auth::role;
    "/etcdserverpb.Auth/RoleRevokePermission" "/v3/auth/role/revoke" once auth::role;
    "" "/v3/coracle/leap" once kv::leap;
}

pub fn by_grpc(path: &str) -> Option<&'static Method> {
    METHODS.iter().find(|method| method.grpc == path)
}

/// By what stands behind the version. Older clients have leases under `kv/`.
pub fn by_json(path: &str) -> Option<&'static Method> {
    let path = path.strip_prefix("kv/").filter(|rest| rest.starts_with("lease/")).unwrap_or(path);
    METHODS.iter().find(|method| method.json.strip_prefix("/v3/") == Some(path))
}

impl Method {
    pub fn waits(&self) -> bool {
        matches!(self.json, "/v3/lock/lock" | "/v3/election/campaign")
    }

    /// What gives something back or keeps it alive is taken even at overload, and so is what operators look at.
    pub fn is_always_taken(&self) -> bool {
        let verbs = [
            "/deleterange",
            "/compaction",
            "/revoke",
            "/keepalive",
            "/unlock",
            "/resign",
            "/status",
            "/alarm",
        ];
        verbs.iter().any(|verb| self.json.ends_with(verb))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_method_has_its_row_in_the_docs() {
        let page = include_str!("../../../docs/ETCD.md");
        for method in METHODS {
            let name = method.grpc.rsplit_once('/').map_or(method.json, |(_, name)| name);
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
