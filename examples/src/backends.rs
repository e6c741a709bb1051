//! The entry point of an example that balances requests over copies of its own program.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;

use crate::{check_arguments, flag, option, serve};

/// Runs a backend if the first argument is `backend`, and otherwise the scenario. The scenario gets a temporary folder,
/// which is kept if it fails, and the number of requests in one traffic sample.
pub async fn run_with_backends(
    example: &str,
    scenario: impl AsyncFnOnce(&Path, usize) -> Result<()>,
) -> ExitCode {
    let role = std::env::args().nth(1);
    let result =
        if role.as_deref() == Some("backend") { backend().await } else { drive(example, scenario).await };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("FAIL: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs an HTTP server that returns its ID. It is unaware of Coracle: `coracle service register` runs it.
async fn backend() -> Result<()> {
    let id = std::env::var("CORACLE_SERVICE_ID")?;
    let port = option("--port")?.parse()?;
    serve(port, move || id.clone()).await
}

async fn drive(example: &str, scenario: impl AsyncFnOnce(&Path, usize) -> Result<()>) -> Result<()> {
    check_arguments(&[])?;
    let folder = tempfile::Builder::new().prefix(&format!("{example}-")).tempdir()?.keep();
    let result = scenario(&folder, if flag("--short") { 100 } else { 1000 }).await;
    match &result {
        Ok(()) => std::fs::remove_dir_all(&folder)?,
        Err(_) => eprintln!("kept for inspection: {}", folder.display()),
    }
    result
}
