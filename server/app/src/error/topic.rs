//! Converts the rejections of topic operations into an [`ApiError`].

use coracle_api::ErrorCode;
use coracle_recipes::topic::Rejection;

use crate::ApiError;

/// Converts a topic or subscription rejection into an API error.
pub fn rejection_error(rejection: &Rejection) -> ApiError {
    match rejection {
        Rejection::NoSubject(text) => {
            let detail = format!("invalid topic name or pattern: use parts separated by dots; in a pattern, * and > replace whole parts actual={text:?}");
            ApiError::invalid_argument("name", detail)
        }
        Rejection::Stale => ApiError::new(ErrorCode::ReceiptStale, "the receipt is stale: its message was already settled, or has been redelivered"),
        Rejection::LastSeq(actual) => {
            let detail = format!("precondition failed: the topic has a different last seq last_seq={actual}");
            ApiError::new(ErrorCode::SeqMismatch, detail).with("last_seq", actual)
        }
        // The counts were redacted for a principal without read permission.
        Rejection::Full { messages: 0, bytes: 0, .. } => ApiError::new(ErrorCode::TopicFull, "the topic is full: the publish would exceed its retention limits"),
        Rejection::Full { messages, bytes, .. } => {
            let detail = format!("the topic is full: the publish would exceed its retention limits messages={messages} bytes={bytes}");
            ApiError::new(ErrorCode::TopicFull, detail).with("messages", messages).with("bytes", bytes)
        }
        Rejection::TooLarge => {
            ApiError::new(ErrorCode::TooLarge, "the publish is larger than the topic's whole retention; publish less at once, or raise the retention limit=retention")
                .with("limit", "retention")
        }
        Rejection::NoTopic => {
            ApiError::new(ErrorCode::TopicNotFound, "no such topic: it has no messages, settings or subscriptions")
        }
        Rejection::NoSubscription => ApiError::new(ErrorCode::SubscriptionNotFound, "no such subscription"),
        Rejection::Consumed(session, since) => {
            let detail = format!("the subscription is exclusive, and another session is its consumer session={session} since={since}");
            ApiError::new(ErrorCode::SubscriptionBusy, detail)
                .with("session", session.to_string())
                .with("since", since.0)
        }
        Rejection::Forwards(queue) => {
            let detail = format!("the subscription forwards its messages into a queue; receive from that queue instead queue={queue}");
            ApiError::new(ErrorCode::SubscriptionForwards, detail).with("queue", queue)
        }
        Rejection::NeedsSession => ApiError::new(
            ErrorCode::SessionRequired,
            "an exclusive subscription identifies its consumer by session; give session or ttl",
        ),
        Rejection::TooManyInFlight(most) => {
            let detail = format!("too many deliveries are in flight; ack or nack some first max={most}");
            ApiError::new(ErrorCode::TooManyInFlight, detail).with("max", most)
        }
        Rejection::TooManySubscriptions(most) => {
            let detail = format!(
                "the topic has too many subscriptions; delete unused ones (see their last_read), or share one between consumers limit=subscriptions_per_topic max={most}"
            );
            ApiError::new(ErrorCode::TooLarge, detail).with("limit", "subscriptions_per_topic").with("max", most)
        }
    }
}
