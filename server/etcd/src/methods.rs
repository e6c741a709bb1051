//! The table of v3 methods. Each row has the gRPC path, the JSON path, the handler and the required access.
//!
//! A row that names no access requires an administrator.

use std::sync::Arc;

use bytes::Bytes;
use coracle_app::App;
use coracle_app::etcd::calls::MethodCounts;
use coracle_store::auth::Verb::{Configure, Read};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};

use crate::auth::MethodAccess;
use crate::auth::MethodAccess::{
    AddsMember, AdminWithoutQuorum, AuthOptional, Cluster, NoAuth, Reads, ReadsPolicy, SavesBackup, Writes,
};
use crate::call::{EncodedRequests, EncodedResponses, EtcdCall, GrpcResult};
use crate::services::auth::{roles, users};
use crate::services::{auth, cluster, concurrency, kv, lease, maintenance, snapshot, watch};

pub struct EtcdMethod {
    pub grpc: &'static str,
    pub json: &'static str,
    pub run: MethodHandler,
    pub access: MethodAccess,
}

pub enum MethodHandler {
    /// One request, one response.
    Unary(fn(EtcdCall, Bytes) -> BoxFuture<'static, GrpcResult<Vec<u8>>>),
    /// One request, a stream of responses.
    ServerStreaming(fn(EtcdCall, Bytes) -> BoxFuture<'static, GrpcResult<EncodedResponses>>),
    /// A stream of requests and a stream of responses.
    Bidirectional(fn(EtcdCall, EncodedRequests) -> GrpcResult<EncodedResponses>),
}

macro_rules! run {
    (unary $run:path) => {
        MethodHandler::Unary(|call, bytes| {
            let encoder = call.encoder();
            async move {
                let request = call.decode(bytes)?;
                encoder.response($run(call, request).await?).await
            }
            .boxed()
        })
    };
    (server_streaming $run:path) => {
        MethodHandler::ServerStreaming(|mut call, bytes| {
            let encoder = call.encoder();
            call.release_slot();
            async move {
                let request = call.decode(bytes)?;
                Ok(encoder.stream($run(call, request).await?))
            }
            .boxed()
        })
    };
    (bidirectional $run:path) => {
        MethodHandler::Bidirectional(|mut call, requests| {
            let encoding = call.encoding;
            let limits = call.limits();
            let encoder = call.encoder();
            call.release_slot();
            let requests = requests.map(move |bytes| encoding.read(bytes?, limits));
            Ok(encoder.stream($run(call, requests)?))
        })
    };
}

macro_rules! methods {
    ($($grpc:literal $json:literal $kind:ident $run:path $(, $access:expr)?;)*) => {
        static METHODS: &[EtcdMethod] = &[$(EtcdMethod {
            grpc: $grpc,
            json: $json,
            run: run!($kind $run),
            access: [$($access,)? MethodAccess::Admin][0],
        },)*];
    };
}

methods! {
    "/etcdserverpb.KV/Range" "/v3/kv/range" unary kv::range, Reads;
    "/etcdserverpb.KV/Put" "/v3/kv/put" unary kv::put, Writes;
    "/etcdserverpb.KV/Txn" "/v3/kv/txn" unary kv::txn, Writes;
    "/etcdserverpb.KV/DeleteRange" "/v3/kv/deleterange" unary kv::delete, Writes;
    "/etcdserverpb.KV/Compact" "/v3/kv/compaction" unary kv::compact, Cluster(Configure);
    "/etcdserverpb.KV/RangeStream" "" server_streaming kv::range_stream, Reads;
    "/etcdserverpb.Watch/Watch" "/v3/watch" bidirectional watch::watch, Reads;
    "/etcdserverpb.Lease/LeaseGrant" "/v3/lease/grant" unary lease::grant, Writes;
    "/etcdserverpb.Lease/LeaseRevoke" "/v3/lease/revoke" unary lease::revoke, Writes;
    "/etcdserverpb.Lease/LeaseKeepAlive" "/v3/lease/keepalive" bidirectional lease::keep_alive, Reads;
    "/etcdserverpb.Lease/LeaseTimeToLive" "/v3/lease/timetolive" unary lease::time_to_live, Reads;
    "/etcdserverpb.Lease/LeaseLeases" "/v3/lease/leases" unary lease::leases, Reads;
    "/v3lockpb.Lock/Lock" "/v3/lock/lock" unary concurrency::lock, Writes;
    "/v3lockpb.Lock/Unlock" "/v3/lock/unlock" unary concurrency::unlock, Writes;
    "/v3electionpb.Election/Campaign" "/v3/election/campaign" unary concurrency::campaign, Writes;
    "/v3electionpb.Election/Proclaim" "/v3/election/proclaim" unary concurrency::proclaim, Writes;
    "/v3electionpb.Election/Leader" "/v3/election/leader" unary concurrency::leader, Reads;
    "/v3electionpb.Election/Observe" "/v3/election/observe" server_streaming concurrency::observe, Reads;
    "/v3electionpb.Election/Resign" "/v3/election/resign" unary concurrency::resign, Writes;
    "/etcdserverpb.Cluster/MemberList" "/v3/cluster/member/list" unary cluster::list, AuthOptional;
    "/etcdserverpb.Cluster/MemberAdd" "/v3/cluster/member/add" unary cluster::add, AddsMember;
    "/etcdserverpb.Cluster/MemberRemove" "/v3/cluster/member/remove" unary cluster::remove;
    "/etcdserverpb.Cluster/MemberPromote" "/v3/cluster/member/promote" unary cluster::promote;
    "/etcdserverpb.Cluster/MemberUpdate" "/v3/cluster/member/update" unary cluster::update;
    "/etcdserverpb.Maintenance/Status" "/v3/maintenance/status" unary maintenance::status, Reads;
    "/etcdserverpb.Maintenance/Alarm" "/v3/maintenance/alarm" unary maintenance::alarm, Reads;
    "/etcdserverpb.Maintenance/Defragment" "/v3/maintenance/defragment" unary maintenance::defragment, AdminWithoutQuorum;
    "/etcdserverpb.Maintenance/Hash" "/v3/maintenance/hash" unary maintenance::hash, Cluster(Read);
    "/etcdserverpb.Maintenance/HashKV" "/v3/maintenance/hashkv" unary maintenance::hash_kv, Cluster(Read);
    "/etcdserverpb.Maintenance/Snapshot" "/v3/maintenance/snapshot" server_streaming snapshot::snapshot, SavesBackup;
    "/etcdserverpb.Maintenance/MoveLeader" "/v3/maintenance/transfer-leadership" unary cluster::move_leader;
    "/etcdserverpb.Maintenance/Downgrade" "/v3/maintenance/downgrade" unary maintenance::downgrade;
    "/grpc.health.v1.Health/Check" "" unary maintenance::grpc_health_check, NoAuth;
    "/etcdserverpb.Auth/AuthStatus" "/v3/auth/status" unary auth::status, AuthOptional;
    "/etcdserverpb.Auth/AuthDisable" "/v3/auth/disable" unary auth::disable;
    "/etcdserverpb.Auth/AuthEnable" "/v3/auth/enable" unary auth::enable;
    "/etcdserverpb.Auth/Authenticate" "/v3/auth/authenticate" unary auth::authenticate, NoAuth;
    "/etcdserverpb.Auth/UserList" "/v3/auth/user/list" unary users::list, ReadsPolicy;
    "/etcdserverpb.Auth/UserAdd" "/v3/auth/user/add" unary users::add;
    "/etcdserverpb.Auth/UserGet" "/v3/auth/user/get" unary users::get, Reads;
    "/etcdserverpb.Auth/UserDelete" "/v3/auth/user/delete" unary users::delete;
    "/etcdserverpb.Auth/UserChangePassword" "/v3/auth/user/changepw" unary users::change_password;
    "/etcdserverpb.Auth/UserGrantRole" "/v3/auth/user/grant" unary users::grant;
    "/etcdserverpb.Auth/UserRevokeRole" "/v3/auth/user/revoke" unary users::revoke;
    "/etcdserverpb.Auth/RoleList" "/v3/auth/role/list" unary roles::list, ReadsPolicy;
    "/etcdserverpb.Auth/RoleAdd" "/v3/auth/role/add" unary roles::add;
    "/etcdserverpb.Auth/RoleGet" "/v3/auth/role/get" unary roles::get, Reads;
    "/etcdserverpb.Auth/RoleDelete" "/v3/auth/role/delete" unary roles::delete;
    "/etcdserverpb.Auth/RoleGrantPermission" "/v3/auth/role/grant" unary roles::grant;
    "/etcdserverpb.Auth/RoleRevokePermission" "/v3/auth/role/revoke" unary roles::revoke;
    "" "/v3/coracle/leap" unary kv::bump_revision;
}

impl EtcdMethod {
    /// This node's counters for the method.
    pub fn counts(&self, app: &App) -> Arc<MethodCounts> {
        let kind = match self.run {
            MethodHandler::Unary(_) => "unary",
            MethodHandler::ServerStreaming(_) => "server_stream",
            MethodHandler::Bidirectional(_) => "bidi_stream",
        };
        app.etcd.calls.of(self.grpc, kind)
    }
}

pub fn by_grpc(path: &str) -> Option<&'static EtcdMethod> {
    METHODS.iter().find(|method| method.grpc == path)
}

/// Finds a method by the path after the version prefix. Older clients use `kv/lease/…` for the lease methods.
pub fn by_json(path: &str) -> Option<&'static EtcdMethod> {
    let path = path.strip_prefix("kv/").filter(|rest| rest.starts_with("lease/")).unwrap_or(path);
    METHODS.iter().find(|method| method.json.strip_prefix("/v3/") == Some(path))
}

impl EtcdMethod {
    pub fn waits(&self) -> bool {
        matches!(self.json, "/v3/lock/lock" | "/v3/election/campaign")
    }

    pub fn is_watch(&self) -> bool {
        self.json == "/v3/watch"
    }

    pub fn is_health_check(&self) -> bool {
        self.grpc == "/grpc.health.v1.Health/Check"
    }

    pub fn renews_leases(&self) -> bool {
        self.json == "/v3/lease/keepalive"
    }

    /// Whether the method releases something or keeps it alive. A caller's limits never reject such a method.
    pub fn releases_or_renews(&self) -> bool {
        let verbs = ["/deleterange", "/compaction", "/revoke", "/keepalive", "/unlock", "/resign"];
        verbs.iter().any(|verb| self.json.ends_with(verb))
    }

    /// Whether the call counts against the caller's rate limit before it runs. A transaction is counted by its handler
    /// instead, because it may contain only deletes.
    pub fn is_rate_limited(&self) -> bool {
        !self.releases_or_renews() && self.json != "/v3/kv/txn"
    }

    /// Whether a non-retryable error from this method ends a stream. That includes `Authenticate`, because the Go
    /// client logs in each time that it opens or resumes a stream.
    pub fn error_ends_stream(&self) -> bool {
        !matches!(self.run, MethodHandler::Unary(_)) || self.json == "/v3/auth/authenticate"
    }

    /// Whether a client may retry the method without involving the application. This includes renewals and logins.
    pub fn is_retryable(&self) -> bool {
        self.access.reads() || matches!(self.access, AuthOptional | NoAuth)
    }

    /// Whether the method is admitted even under overload: releases, renewals, and the status calls that operators
    /// need. Watches count against `--max-streams` instead.
    pub fn bypasses_admission(&self) -> bool {
        self.releases_or_renews()
            || self.is_watch()
            || self.is_health_check()
            || self.json.ends_with("/status")
            || self.json.ends_with("/alarm")
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use coracle_app::auth::rules::permission_text;
    use coracle_test_support::reference;

    use super::*;

    fn permission(access: MethodAccess) -> String {
        match (access, access.permission()) {
            (_, Some((required, _))) => format!("`{}`", permission_text(&required)),
            (NoAuth, None) => "nothing".to_owned(),
            (AuthOptional, None) => "nothing; anonymous clients see less".to_owned(),
            (_, None) => "authentication, and permission for each key or lease in the request".to_owned(),
        }
    }

    #[test]
    fn the_permissions_page_matches_the_methods() {
        let code = |path: &str| if path.is_empty() { "none".to_owned() } else { format!("`{path}`") };
        let mut text = "| gRPC method | JSON path | Permission |\n|---|---|---|\n".to_owned();
        for method in METHODS {
            let permission = reference::inline(&permission(method.access));
            writeln!(text, "| {} | {} | {permission} |", code(method.grpc), code(method.json)).unwrap();
        }
        reference::assert_section("permissions.md", "etcd", &text);
    }

    #[test]
    fn every_method_is_documented() {
        let page = include_str!("../../../docs/migration/etcd-compatibility.md");
        for method in METHODS {
            let name = method.grpc.rsplit_once('/').map_or(method.json, |(_, name)| name);
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
