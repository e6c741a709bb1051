//! Lets a waiting command undo its request before a signal ends the process.
//!
//! A closed connection is not enough. A request that keeps its position outlasts it, and a response may be on its way.

use coracle_client::Coracle;

use crate::supervisor::{Signals, signals};
use crate::support::exit::Failure;

/// Awaits `call`, which must use `client`. On a signal that would end the process, it drops the call, waits until the
/// client has undone it, and then lets the signal take effect. A second signal ends the process at once.
pub async fn undo_on_signal<T>(client: &Coracle, call: impl IntoFuture<Output = T>) -> Result<T, Failure> {
    let listener = Signals::listen();
    let outcome = tokio::select! {
        biased;
        result = call.into_future() => Ok(result),
        signal = listener.fatal() => Err(signal),
    };
    listener.close();
    let signal = match outcome {
        Ok(result) => return Ok(result),
        Err(signal) => signal,
    };
    if let Err(error) = client.close().await {
        report!("coracle: cannot withdraw the request: {error}");
    }
    Err(signals::die_of(signal))
}
