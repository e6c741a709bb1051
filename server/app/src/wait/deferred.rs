//! Defines [`Deferred`], a result that may still have to be waited for.

use futures::future::BoxFuture;

use crate::ApiError;

/// A result that is ready, or a future for it. The future borrows nothing from the request.
pub enum Deferred<T> {
    Ready(T),
    Pending(BoxFuture<'static, Result<T, ApiError>>),
}

impl<T: Send + 'static> Deferred<T> {
    /// Transforms the result.
    #[must_use]
    pub fn map<U: Send + 'static>(self, f: impl FnOnce(T) -> U + Send + 'static) -> Deferred<U> {
        match self {
            Self::Ready(answer) => Deferred::Ready(f(answer)),
            Self::Pending(answer) => Deferred::Pending(Box::pin(async move { Ok(f(answer.await?)) })),
        }
    }

    /// Transforms the result with a function that can fail.
    ///
    /// # Errors
    /// The error of `f`, if the result is ready. Otherwise the future returns that error.
    pub fn and_then<U: Send + 'static>(
        self,
        f: impl FnOnce(T) -> Result<U, ApiError> + Send + 'static,
    ) -> Result<Deferred<U>, ApiError> {
        match self {
            Self::Ready(answer) => Ok(Deferred::Ready(f(answer)?)),
            Self::Pending(answer) => Ok(Deferred::Pending(Box::pin(async move { f(answer.await?) }))),
        }
    }

    /// Applies [`ApiError::with_unknown_effect`] to the future's error.
    #[must_use]
    pub fn with_unknown_effect(self) -> Self {
        match self {
            Self::Ready(answer) => Self::Ready(answer),
            Self::Pending(answer) => {
                Self::Pending(Box::pin(async move { answer.await.map_err(ApiError::with_unknown_effect) }))
            }
        }
    }
}
