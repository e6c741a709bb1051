//! Messages of the Watch service.

use bytes::Bytes;

use super::kv::KeyValue;
use super::{EmptyMessage, Header, messages};

messages! {
    WatchRequest {
        1 create "create_request": Option<WatchCreateRequest> = [message, optional];
        2 cancel "cancel_request": Option<WatchCancelRequest> = [message, optional];
        3 progress "progress_request": Option<EmptyMessage> = [message, optional];
    }
    WatchCreateRequest {
        1 key: Bytes = [bytes = "bytes"];
        2 range_end: Bytes = [bytes = "bytes"];
        3 start_revision: i64 = [int64];
        4 progress_notify: bool = [bool];
        5 filters: Vec<i32> = [int32, repeated] (NOPUT NODELETE);
        6 prev_kv: bool = [bool];
        7 watch_id: i64 = [int64];
        8 fragment: bool = [bool];
        // Not a field of etcd: `start_revision` again, if JSON has it as a floating-point number.
        1000 float_start_revision "start_revision": f64 = [double];
    }
    WatchCancelRequest {
        1 watch_id: i64 = [int64];
    }
    WatchResponse {
        1 header: Option<Header> = [message, optional];
        2 watch_id: i64 = [int64];
        3 created: bool = [bool];
        4 canceled: bool = [bool];
        5 compact_revision: i64 = [int64];
        6 cancel_reason: String = [string];
        7 fragment: bool = [bool];
        11 events: Vec<Event> = [message, repeated];
    }
    Event {
        1 kind "type": i32 = [int32] (PUT DELETE);
        2 kv: Option<KeyValue> = [message, optional];
        3 prev_kv: Option<KeyValue> = [message, optional];
    }
}
