//! Keeps the superseded types for durable subscriptions.

use serde::{Deserialize, Serialize};

use super::same_schema;
use crate::recipes::topic::subscription::{subscription_info_fields, subscription_spec_fields};
use crate::{Instant, SessionId, Span, SubscriptionInfo, SubscriptionMode, SubscriptionSpec};

subscription_spec_fields!({
    /// Superseded by `SubscriptionSpec`.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    pub struct SubscriptionConfig
});
subscription_spec_fields!(widen SubscriptionConfig => SubscriptionSpec);
same_schema!(SubscriptionConfig, SubscriptionSpec);

subscription_info_fields!({
    /// Superseded by `SubscriptionInfo`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Subscription
});
subscription_info_fields!(narrow SubscriptionInfo => Subscription);
same_schema!(Subscription, SubscriptionInfo);
