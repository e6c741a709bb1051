//! Messages of the Auth service. Those that contain a secret do not implement `Debug`.

use bytes::Bytes;

use super::{Header, messages};

messages! {
    AuthStatusResponse {
        1 header: Option<Header> = [message, optional];
        2 enabled: bool = [bool];
        3 revision "authRevision": u64 = [uint64];
    }
    #[prost(skip_debug)]
    AuthenticateRequest {
        1 name: String = [string];
        2 password: String = [string];
    }
    #[prost(skip_debug)]
    AuthenticateResponse {
        1 header: Option<Header> = [message, optional];
        2 token: String = [string];
    }
    UserAddOptions {
        1 no_password: bool = [bool];
    }
    #[prost(skip_debug)]
    UserAddRequest {
        1 name: String = [string];
        2 password: String = [string];
        3 options: Option<UserAddOptions> = [message, optional];
        4 hashed_password "hashedPassword": String = [string];
    }
    #[prost(skip_debug)]
    ChangePasswordRequest {
        1 name: String = [string];
        2 password: String = [string];
        3 hashed_password "hashedPassword": String = [string];
    }
    NameRequest {
        1 name: String = [string];
    }
    RoleRequest {
        1 role: String = [string];
    }
    GrantRoleRequest {
        1 user: String = [string];
        2 role: String = [string];
    }
    RevokeRoleRequest {
        1 name: String = [string];
        2 role: String = [string];
    }
    Users {
        1 header: Option<Header> = [message, optional];
        2 users: Vec<String> = [string, repeated];
    }
    Roles {
        1 header: Option<Header> = [message, optional];
        2 roles: Vec<String> = [string, repeated];
    }
    Permission {
        1 kind "permType": i32 = [int32] (READ WRITE READWRITE);
        2 key: Bytes = [bytes = "bytes"];
        3 range_end: Bytes = [bytes = "bytes"];
    }
    Permissions {
        1 header: Option<Header> = [message, optional];
        2 perm: Vec<Permission> = [message, repeated];
    }
    GrantPermissionRequest {
        1 name: String = [string];
        2 perm: Option<Permission> = [message, optional];
    }
    RevokePermissionRequest {
        1 role: String = [string];
        2 key: Bytes = [bytes = "bytes"];
        3 range_end: Bytes = [bytes = "bytes"];
    }
}
