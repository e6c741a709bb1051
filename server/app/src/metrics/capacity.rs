//! Counts the requests that the node or the cluster rejected for lack of capacity.
//!
//! They are counted where the decision is made, so every protocol is included, whatever status it reports.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use coracle_api::ErrorCode;
use coracle_raft::node::Unavailable;
use coracle_recipes as recipes;
use coracle_store::{Rejection, Reply};

use crate::error::rejection::rejection_to_error;
use crate::{ApiError, App};

/// The error codes that are counted. Role limits are counted in [`crate::auth::AuthState`].
const REASONS: [ErrorCode; 11] = [
    ErrorCode::QuotaExceeded,
    ErrorCode::DiskFull,
    ErrorCode::Overloaded,
    ErrorCode::NoLeader,
    ErrorCode::CommitTimeout,
    ErrorCode::QueueFull,
    ErrorCode::TopicFull,
    ErrorCode::TooManyWaiters,
    ErrorCode::TooManyStreams,
    ErrorCode::TooManyInFlight,
    ErrorCode::NoHealthyInstance,
];

/// One counter for each capacity-related error code.
#[derive(Default)]
pub struct CapacityRejections([AtomicU64; REASONS.len()]);

impl App {
    /// Counts one rejection for the metrics and the summary. Codes that are not about capacity are ignored.
    pub fn count_rejection(&self, code: ErrorCode) {
        if let Some(index) = REASONS.iter().position(|reason| *reason == code) {
            self.rejections.0[index].fetch_add(1, Relaxed);
            self.node.record_rejection(code.as_str());
        }
    }

    /// Counts the result of a proposal, if it is a rejection.
    pub(crate) fn count_proposal(&self, result: &Result<Reply, Unavailable>) {
        let is_about_capacity = |rejection: &Rejection| match rejection {
            Rejection::QuotaExceeded { .. } => true,
            // Rejections of etcd's v2 API have no error code.
            Rejection::Program(bytes) => {
                !matches!(recipes::Rejection::decode(bytes), Ok(recipes::Rejection::V2(_)))
            }
            _ => false,
        };
        match result {
            Err(unavailable) => self.count_rejection(ApiError::from(unavailable.clone()).code),
            Ok(Reply { result: Err(rejection), revision, .. }) if is_about_capacity(rejection) => {
                self.count_rejection(rejection_to_error(rejection, *revision).code);
            }
            Ok(_) => {}
        }
    }

    /// Every reason with its count, including 0: Prometheus sees no increase in a series that starts with the first
    /// rejection.
    pub fn rejected(&self) -> impl Iterator<Item = (ErrorCode, u64)> {
        REASONS.into_iter().zip(&self.rejections.0).map(|(code, count)| (code, count.load(Relaxed)))
    }
}
