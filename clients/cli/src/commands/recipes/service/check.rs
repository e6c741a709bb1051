//! The health check options of `service register`, and the check that runs a shell command.

use std::ffi::OsString;
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use coracle_client::api::Span;
use coracle_client::{Health, HealthCheck, TlsOptions};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;

use crate::supervisor::SupervisedCommand;
use crate::support::exit::Failure;

/// How much of the end of a check command's output is kept, to find its last line.
const OUTPUT_BYTES: usize = 4096;

#[derive(Debug, clap::Args)]
#[group(skip)]
#[command(group = clap::ArgGroup::new("probe").conflicts_with("permanent"))]
pub struct HealthCheckArgs {
    /// Health check: tcp connects to the instance's address and port, and an http or https URL must return 2xx
    #[arg(long, value_name = "tcp|URL", group = "probe")]
    check: Option<String>,
    /// PEM file with the CA or the self-signed certificate that an https check trusts [default: the system's CAs]
    #[arg(long, value_name = "FILE")]
    check_cacert: Option<PathBuf>,
    /// Health check that runs a shell command, which must exit with code 0
    #[arg(long, value_name = "COMMAND", group = "probe", value_parser = parse_command)]
    check_command: Option<String>,
    /// Time between health checks
    #[arg(long, value_name = "DURATION", default_value = "5s", requires = "probe", value_parser = parse_positive)]
    check_interval: Duration,
    /// Time after which a health check counts as failed
    #[arg(long, value_name = "DURATION", default_value = "2s", requires = "probe", value_parser = parse_positive)]
    check_timeout: Duration,
}

/// A blank command, such as one made of unset variables, would always pass.
fn parse_command(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() { Err("must not be empty") } else { Ok(text.to_owned()) }
}

fn parse_positive(text: &str) -> Result<Duration, String> {
    let span = text.parse::<Span>().map_err(|error| error.to_string())?;
    if span == Span::ZERO { Err("must be at least 1ms".to_owned()) } else { Ok(span.into()) }
}

/// The instance that is checked.
pub struct CheckedInstance<'a> {
    pub service: &'a str,
    pub id: &'a str,
    pub address: &'a str,
    pub port: Option<u16>,
}

impl HealthCheckArgs {
    /// Builds the check, or returns `None` if none was requested.
    pub fn build(&self, instance: &CheckedInstance<'_>) -> Result<Option<HealthCheck>, Failure> {
        let is_https =
            self.check.as_ref().is_some_and(|url| url.to_ascii_lowercase().starts_with("https://"));
        if self.check_cacert.is_some() && !is_https {
            return Err(Failure::Usage("--check-cacert needs --check with an https URL".into()));
        }

        let tls = TlsOptions { ca_file: self.check_cacert.clone(), ..TlsOptions::default() };
        let check = match (self.check.as_deref(), &self.check_command) {
            (Some("tcp"), _) => {
                let port = instance.port.ok_or_else(|| Failure::Usage("--check tcp needs --port".into()))?;
                HealthCheck::tcp(instance.address, port)
            }
            (Some(url), _) => HealthCheck::http_with_tls(url, tls).map_err(|error| match error {
                coracle_client::Error::Invalid(_) => Failure::Usage(format!(
                    "--check must be tcp, or a URL such as http://localhost:8080/health check={url:?}"
                )),
                other => other.into(),
            })?,
            (None, Some(line)) => {
                let line = line.clone();
                let service = instance.service.to_owned();
                let id = instance.id.to_owned();
                HealthCheck::new(move || {
                    let command = SupervisedCommand::new(&["/bin/sh", "-c", &line].map(OsString::from));
                    let command =
                        command.env("CORACLE_SERVICE_NAME", &service).env("CORACLE_SERVICE_ID", &id);
                    async { probe(command).await.unwrap_or_else(|error| Health::Critical(error.to_string())) }
                })
            }
            (None, None) => return Ok(None),
        };

        Ok(Some(check.interval(self.check_interval).timeout(self.check_timeout)))
    }
}

/// Runs a check command. Its processes are killed when it exits, and when this future is dropped at the timeout.
async fn probe(command: SupervisedCommand<'static>) -> Result<Health, Failure> {
    let (writer, mut reader) = pipe::pipe()?;
    let command = command.log(File::from(writer.into_blocking_fd()?))?;
    let mut running = command.input(Vec::new()).mark_descendants().start().await?;

    let mut output = Vec::new();
    let mut is_open = true;
    let end = loop {
        output.drain(..output.len().saturating_sub(OUTPUT_BYTES));
        output.reserve(OUTPUT_BYTES);
        tokio::select! {
            end = running.wait() => break end,
            read = reader.read_buf(&mut output), if is_open => is_open = matches!(read, Ok(1..)),
        }
    };
    end.kill_leftovers();

    if end.code() == 0 {
        return Ok(Health::Passing);
    }

    // Read only what is in the pipe already, because a daemon that the command started may keep it open.
    let unread = rustix::io::ioctl_fionread(&reader).unwrap_or(0);
    reader.take(unread).read_to_end(&mut output).await?;
    let output = String::from_utf8_lossy(&output);
    Ok(Health::Critical(match output.lines().map(str::trim).rfind(|line| !line.is_empty()) {
        Some(line) => format!("exit code {}: {line}", end.code()),
        None => format!("exit code {}", end.code()),
    }))
}
