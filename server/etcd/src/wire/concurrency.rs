//! Messages of the Lock and Election services.

use bytes::Bytes;

use super::kv::KeyValue;
use super::{Header, messages};

messages! {
    ConcurrencyRequest {
        1 name: Bytes = [bytes = "bytes"];
        2 lease: i64 = [int64];
        3 value: Bytes = [bytes = "bytes"];
    }
    LockResponse {
        1 header: Option<Header> = [message, optional];
        2 key: Bytes = [bytes = "bytes"];
    }
    UnlockRequest {
        1 key: Bytes = [bytes = "bytes"];
    }
    LeaderKey {
        1 name: Bytes = [bytes = "bytes"];
        2 key: Bytes = [bytes = "bytes"];
        3 rev: i64 = [int64];
        4 lease: i64 = [int64];
    }
    CampaignResponse {
        1 header: Option<Header> = [message, optional];
        2 leader: Option<LeaderKey> = [message, optional];
    }
    LeaderResponse {
        1 header: Option<Header> = [message, optional];
        2 kv: Option<KeyValue> = [message, optional];
    }
    ProclaimRequest {
        1 leader: Option<LeaderKey> = [message, optional];
        2 value: Bytes = [bytes = "bytes"];
    }
}
