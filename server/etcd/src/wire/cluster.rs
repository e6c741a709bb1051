//! Messages of the Cluster and Maintenance services.

use bytes::Bytes;

use super::{EmptyMessage, Header, messages};

messages! {
    Member {
        1 id "ID": u64 = [uint64];
        2 name: String = [string];
        3 peer_urls "peerURLs": Vec<String> = [string, repeated];
        4 client_urls "clientURLs": Vec<String> = [string, repeated];
        5 is_learner "isLearner": bool = [bool];
    }
    MemberListRequest {
        1 linearizable: bool = [bool];
    }
    MemberAddRequest {
        1 peer_urls "peerURLs": Vec<String> = [string, repeated];
        2 is_learner "isLearner": bool = [bool];
    }
    MemberAddResponse {
        1 header: Option<Header> = [message, optional];
        2 member: Option<Member> = [message, optional];
        3 members: Vec<Member> = [message, repeated];
    }
    MemberRequest {
        1 id "ID": u64 = [uint64];
    }
    MemberUpdateRequest {
        1 id "ID": u64 = [uint64];
        2 peer_urls "peerURLs": Vec<String> = [string, repeated];
    }
    Members {
        1 header: Option<Header> = [message, optional];
        2 members: Vec<Member> = [message, repeated];
    }
    MoveLeaderRequest {
        1 target "targetID": u64 = [uint64];
    }
    StatusResponse {
        1 header: Option<Header> = [message, optional];
        2 version: String = [string];
        3 db_size "dbSize": i64 = [int64];
        4 leader: u64 = [uint64];
        5 raft_index "raftIndex": u64 = [uint64];
        6 raft_term "raftTerm": u64 = [uint64];
        7 raft_applied_index "raftAppliedIndex": u64 = [uint64];
        8 errors: Vec<String> = [string, repeated];
        9 db_size_in_use "dbSizeInUse": i64 = [int64];
        10 is_learner "isLearner": bool = [bool];
        11 storage_version "storageVersion": String = [string];
        12 db_size_quota "dbSizeQuota": i64 = [int64];
        13 downgrade_info "downgradeInfo": Option<EmptyMessage> = [message, optional];
    }
    AlarmRequest {
        1 action: i32 = [int32] (GET ACTIVATE DEACTIVATE);
        3 alarm: i32 = [int32] (NONE NOSPACE CORRUPT);
    }
    Alarm {
        1 member "memberID": u64 = [uint64];
        2 alarm: i32 = [int32] (NONE NOSPACE CORRUPT);
    }
    AlarmResponse {
        1 header: Option<Header> = [message, optional];
        2 alarms: Vec<Alarm> = [message, repeated];
    }
    HashResponse {
        1 header: Option<Header> = [message, optional];
        2 hash: u32 = [uint32];
        3 compact_revision: i64 = [int64];
        4 hash_revision: i64 = [int64];
    }
    SnapshotResponse {
        1 header: Option<Header> = [message, optional];
        2 remaining_bytes: u64 = [uint64];
        3 blob: Bytes = [bytes = "bytes"];
        4 version: String = [string];
    }
    HealthResponse {
        1 status: i32 = [int32] (UNKNOWN SERVING NOT_SERVING);
    }
}
