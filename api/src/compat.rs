//! Keeps superseded items at their released paths, hidden from the documentation (ADR 0032).
//!
//! Nothing here may change its shape or be removed. The `V2` names are re-exports, because a type alias would not
//! support `use Enum::*`.

pub(crate) mod auth;
mod cluster;
mod code;
mod delivery;
mod list;
pub(crate) mod queue;
mod service;
mod subscription;
mod watch;

#[doc(hidden)]
pub use cluster::{Cluster, ClusterSettings, Limits, SettingsChange};
#[doc(hidden)]
pub use code::Code;
#[doc(hidden)]
pub use delivery::{Settled, SettledMany, TopicReceived};
#[doc(hidden)]
pub use list::{KvList, Page};
#[doc(hidden)]
pub use service::{Instance, Picked, Registration, Service, ServiceConfig, ServiceInstances};
#[doc(hidden)]
pub use subscription::{Subscription, SubscriptionConfig};
#[doc(hidden)]
pub use watch::{Event, Frame};

#[doc(hidden)]
pub use crate::{
    ClusterInfo as ClusterV2, ErrorCode as CodeV2, EventInfo as EventV2, InstanceInfo as InstanceV2,
    InstanceList as ServiceInstancesV2, InstanceSpec as RegistrationV2, KvPage as KvListV2,
    ListedEntry as EntryV2, PickedInstances as PickedV2, ReceiptResult as SettledV2,
    ReceiptResults as SettledManyV2, ResultPage as PageV2, ServerLimits as LimitsV2,
    ServiceInfo as ServiceV2, ServiceSpec as ServiceConfigV2, SettingsInfo as ClusterSettingsV2,
    SettingsUpdate as SettingsChangeV2, TopicBatch as TopicReceivedV2, TopicDeliveryInfo as TopicDeliveryV2,
    WatchFrame as FrameV2,
};

/// Gives a frozen type the schema of its successor. Both stand for the same JSON, and a derived schema is slow to compile.
macro_rules! same_schema {
    ($Frozen:ident $(<$T:ident>)?, $Successor:ty) => {
        #[cfg(feature = "schema")]
        impl$(<$T: schemars::JsonSchema>)? schemars::JsonSchema for $Frozen$(<$T>)? {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                <$Successor>::schema_name()
            }

            fn schema_id() -> std::borrow::Cow<'static, str> {
                <$Successor>::schema_id()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                <$Successor>::json_schema(generator)
            }
        }
    };
}
pub(crate) use same_schema;
