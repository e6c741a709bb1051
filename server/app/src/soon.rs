//! Defines [`Deferred`], a result that may still have to be waited for.

use futures::future::BoxFuture;

use crate::Fault;

/// A result that is ready, or a future for it. The future borrows nothing from the request.
pub enum Soon<T> {
    Now(T),
    Later(BoxFuture<'static, Result<T, Fault>>),
}

impl<T: Send + 'static> Soon<T> {
    /// Transforms the result.
    #[must_use]
    pub fn map<U: Send + 'static>(self, f: impl FnOnce(T) -> U + Send + 'static) -> Soon<U> {
        match self {
            Self::Now(answer) => Soon::Now(f(answer)),
            Self::Later(answer) => Soon::Later(Box::pin(async move { Ok(f(answer.await?)) })),
        }
    }

    /// Transforms the result with a function that can fail.
    ///
    /// # Errors
    /// The error of `f`, if the result is ready. Otherwise the future returns that error.
    pub fn and_then<U: Send + 'static>(
        self,
        f: impl FnOnce(T) -> Result<U, Fault> + Send + 'static,
    ) -> Result<Soon<U>, Fault> {
        match self {
            Self::Now(answer) => Ok(Soon::Now(f(answer)?)),
            Self::Later(answer) => Ok(Soon::Later(Box::pin(async move { f(answer.await?) }))),
        }
    }

    /// Applies [`ApiError::with_unknown_effect`] to the future's error.
    #[must_use]
    pub fn after_entry(self) -> Self {
        match self {
            Self::Now(answer) => Self::Now(answer),
            Self::Later(answer) => {
                Self::Later(Box::pin(async move { answer.await.map_err(Fault::after_entry) }))
            }
        }
    }
}
