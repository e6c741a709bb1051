//! Messages of the KV service.

use bytes::Bytes;

use super::{Header, messages};

messages! {
    KeyValue {
        1 key: Bytes = [bytes = "bytes"];
        2 create_revision: i64 = [int64];
        3 mod_revision: i64 = [int64];
        4 version: i64 = [int64];
        5 value: Bytes = [bytes = "bytes"];
        6 lease: i64 = [int64];
    }
    RangeRequest {
        1 key: Bytes = [bytes = "bytes"];
        2 range_end: Bytes = [bytes = "bytes"];
        3 limit: i64 = [int64];
        4 revision: i64 = [int64];
        5 sort_order: i32 = [int32] (NONE ASCEND DESCEND);
        6 sort_target: i32 = [int32] (KEY VERSION CREATE MOD VALUE);
        7 serializable: bool = [bool];
        8 keys_only: bool = [bool];
        9 count_only: bool = [bool];
        10 min_mod_revision: i64 = [int64];
        11 max_mod_revision: i64 = [int64];
        12 min_create_revision: i64 = [int64];
        13 max_create_revision: i64 = [int64];
    }
    RangeResponse {
        1 header: Option<Header> = [message, optional];
        2 kvs: Vec<KeyValue> = [message, repeated];
        3 more: bool = [bool];
        4 count: i64 = [int64];
    }
    RangeStreamResponse {
        1 range_response: Option<RangeResponse> = [message, optional];
    }
    PutRequest {
        1 key: Bytes = [bytes = "bytes"];
        2 value: Bytes = [bytes = "bytes"];
        3 lease: i64 = [int64];
        4 prev_kv: bool = [bool];
        5 ignore_value: bool = [bool];
        6 ignore_lease: bool = [bool];
    }
    PutResponse {
        1 header: Option<Header> = [message, optional];
        2 prev_kv: Option<KeyValue> = [message, optional];
    }
    DeleteRangeRequest {
        1 key: Bytes = [bytes = "bytes"];
        2 range_end: Bytes = [bytes = "bytes"];
        3 prev_kv: bool = [bool];
    }
    DeleteRangeResponse {
        1 header: Option<Header> = [message, optional];
        2 deleted: i64 = [int64];
        3 prev_kvs: Vec<KeyValue> = [message, repeated];
    }
    RequestOp {
        1 range "request_range": Option<RangeRequest> = [message, optional];
        2 put "request_put": Option<PutRequest> = [message, optional];
        3 delete "request_delete_range": Option<DeleteRangeRequest> = [message, optional];
        4 txn "request_txn": Option<TxnRequest> = [message, optional];
    }
    ResponseOp {
        1 range "response_range": Option<RangeResponse> = [message, optional];
        2 put "response_put": Option<PutResponse> = [message, optional];
        3 delete "response_delete_range": Option<DeleteRangeResponse> = [message, optional];
        4 txn "response_txn": Option<TxnResponse> = [message, optional];
    }
    Compare {
        1 result: i32 = [int32] (EQUAL GREATER LESS NOT_EQUAL);
        2 target: i32 = [int32] (VERSION CREATE MOD VALUE LEASE);
        3 key: Bytes = [bytes = "bytes"];
        4 version: i64 = [int64];
        5 create_revision: i64 = [int64];
        6 mod_revision: i64 = [int64];
        7 value: Bytes = [bytes = "bytes"];
        8 lease: i64 = [int64];
        64 range_end: Bytes = [bytes = "bytes"];
    }
    TxnRequest {
        1 compare: Vec<Compare> = [message, repeated];
        2 success: Vec<RequestOp> = [message, repeated];
        3 failure: Vec<RequestOp> = [message, repeated];
    }
    TxnResponse {
        1 header: Option<Header> = [message, optional];
        2 succeeded: bool = [bool];
        3 responses: Vec<ResponseOp> = [message, repeated];
    }
    RevisionRequest {
        1 revision: i64 = [int64];
    }
    LeapRequest {
        1 revision: i64 = [int64];
        2 dry_run: bool = [bool];
    }
}
