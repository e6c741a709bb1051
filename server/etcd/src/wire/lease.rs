//! Messages of the Lease service.

use bytes::Bytes;

use super::{Header, messages};

messages! {
    GrantRequest {
        1 ttl "TTL": i64 = [int64];
        2 id "ID": i64 = [int64];
    }
    Lease {
        1 id "ID": i64 = [int64];
    }
    LeaseTtlResponse {
        1 header: Option<Header> = [message, optional];
        2 id "ID": i64 = [int64];
        3 ttl "TTL": i64 = [int64];
    }
    TimeToLiveRequest {
        1 id "ID": i64 = [int64];
        2 keys: bool = [bool];
    }
    TimeToLiveResponse {
        1 header: Option<Header> = [message, optional];
        2 id "ID": i64 = [int64];
        3 ttl "TTL": i64 = [int64];
        4 granted_ttl "grantedTTL": i64 = [int64];
        5 keys: Vec<Bytes> = [bytes = "bytes", repeated];
    }
    LeasesResponse {
        1 header: Option<Header> = [message, optional];
        2 leases: Vec<Lease> = [message, repeated];
    }
}
