//! etcd's messages, each defined once for protobuf and JSON, with the field numbers and names of its `.proto` files.
//!
//! The members of a `oneof` are optional fields, which have the same encoding. An enum is an `i32`.

pub mod auth;
pub mod cluster;
pub mod concurrency;
pub mod count;
mod json;
pub mod kv;
pub mod lease;
pub mod watch;

pub use json::{Json, Object, members};

/// The size above which a response is large, and a watch that asks for it gets fragments.
pub const MESSAGE_BYTES: usize = 2 * 1024 * 1024;

/// A message that can be encoded and decoded as protobuf and as JSON.
pub trait Message: prost::Message + Default + Json + count::Counted + 'static {}

impl<M: prost::Message + Default + Json + count::Counted + 'static> Message for M {}

/// Defines messages. Each field has its number, its name, its JSON name if that differs, its type, its prost attribute,
/// and for an enum the names of its values.
macro_rules! messages {
    ($($(#[$doc:meta])* $Message:ident {
        $($tag:tt $field:ident $($json:literal)?: $type:ty = [$($kind:tt)*] $(($($value:ident)*))?;)*
    })*) => {$(
        #[derive(Clone, PartialEq, prost::Message)]
        $(#[$doc])*
        pub struct $Message {
            $(#[prost($($kind)*, tag = $tag)] pub $field: $type,)*
        }

        impl $crate::wire::count::Counted for $Message {
            #[allow(unused_variables, clippy::match_single_binding, reason = "a message may have no field")]
            fn list_items(message: &[u8], depth: usize) -> Option<usize> {
                $crate::wire::count::sum_fields(message, depth, |tag, payload, depth| match tag {
                    $($tag => <$type as $crate::wire::count::Counted>::list_items(payload, depth),)*
                    _ => Some(0),
                })
            }
        }

        impl $crate::wire::Json for $Message {
            #[allow(unused_mut, reason = "a message may have no field")]
            fn write(&self, out: &mut Vec<u8>, _: &[&str]) {
                let mut object = $crate::wire::Object::begin(out);
                $(object.member([$($json,)? stringify!($field)][0], &self.$field, &[$($(stringify!($value)),*)?]);)*
                object.end();
            }

            #[allow(unused_variables, reason = "a message may have no field")]
            fn read(value: &serde_json::Value, _: &[&str]) -> Result<Self, String> {
                let members = $crate::wire::members(value)?;
                Ok(Self { $($field: members.get([$($json,)? stringify!($field)][0], &[$($(stringify!($value)),*)?])?,)* })
            }

            fn is_zero(&self) -> bool {
                false
            }
        }
    )*};
}
pub(crate) use messages;

messages! {
    Header {
        1 cluster_id: u64 = [uint64];
        2 member_id: u64 = [uint64];
        3 revision: i64 = [int64];
        4 raft_term: u64 = [uint64];
    }
    /// Any message whose fields are all ignored.
    EmptyMessage {}
    /// Any response that contains only a header.
    HeaderResponse {
        1 header: Option<Header> = [message, optional];
    }
}
