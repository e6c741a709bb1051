//! The driver for the conformance suite. It turns JSON commands on stdin into calls of the client's public API.
//!
//! `api/conformance/README.md` describes the protocol. Run it with `api/conformance/run -- clients/rust/driver`.

mod commands;
mod protocol;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::json;

use crate::commands::Driver;
use crate::protocol::{Command, emit, error_json};

static RUNNING: AtomicUsize = AtomicUsize::new(0);

fn main() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let _context = runtime.enter();
    let driver = Arc::new(Driver::default());
    emit(&json!({ "hello": "rust", "capabilities": ["cancel_acquire", "fan_in", "health_check"] }));
    for line in std::io::stdin().lines() {
        let command: Command = serde_json::from_str(&line?)?;
        let driver = Arc::clone(&driver);
        RUNNING.fetch_add(1, Ordering::SeqCst);
        runtime.spawn(async move {
            let reply = match driver.execute(&command).await {
                Ok(result) => json!({ "id": command.id, "ok": result }),
                Err(error) => json!({ "id": command.id, "error": error_json(&error) }),
            };
            RUNNING.fetch_sub(1, Ordering::SeqCst);
            emit(&reply);
        });
    }
    if RUNNING.load(Ordering::SeqCst) > 0 {
        std::process::exit(0);
    }
    Ok(())
}
