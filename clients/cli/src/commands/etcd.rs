//! The `etcd` command, which runs a node from etcd's configuration. The program does the same under the name `etcd`.
//!
//! etcd's command line has Go's syntax, so it bypasses clap.

use std::ffi::OsString;
use std::io::Write;
use std::path::Path;

use coracle_server::config::LogFormat;
use coracle_server::{Config, ETCD_VERSION, logging};

use super::serve;
use crate::args::Args;
use crate::support::exit::{Failure, USAGE};

const HELP: &str = "Examples:
  coracle etcd --name a --data-dir /var/lib/etcd --listen-client-urls http://10.0.0.1:2379
  coracle etcd --config-file /etc/etcd/etcd.conf.yml --print-config

The program does the same when it is started under the name etcd, for example through a symbolic link. It also reads \
etcd's ETCD_* variables. /docs/reference/etcd-flags on any node lists what each flag does here.";

/// The arguments, for the help and for completion.
#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub struct EtcdArgs {
    /// Print the settings that the configuration translates to, then exit
    #[arg(long)]
    print_config: bool,
    /// Flags of etcd
    #[arg(value_name = "FLAG", allow_hyphen_values = true)]
    flags: Vec<OsString>,
}

/// Runs the command if this process was started as `etcd` or as `coracle etcd`.
pub fn run_if_requested() -> Option<Result<(), Failure>> {
    let mut words = std::env::args_os();
    let is_named_etcd = Path::new(&words.next()?).file_name().is_some_and(|name| name == "etcd");
    (is_named_etcd || words.next()? == "etcd").then(|| run(words.collect()))
}

fn run(mut flags: Vec<OsString>) -> Result<(), Failure> {
    let mut take =
        |spellings: &[&str]| flags.extract_if(.., |word| spellings.iter().any(|it| word == it)).count() > 0;
    if take(&["-h", "-help", "--help"]) {
        Args::definition().get_matches_from(["coracle", "etcd", "--help"]);
    }
    if take(&["-version", "--version"]) {
        // Installers parse the first line.
        let own = Args::definition().render_version();
        return Ok(write!(std::io::stdout(), "etcd Version: {ETCD_VERSION}\n{own}")?);
    }

    serve::configure_allocator();
    let print_config = take(&["--print-config"]);
    let config = Config::from_etcd(&flags, std::env::vars_os().collect()).map_err(|error| {
        logging::log_fatal(LogFormat::Pretty, &error.to_string());
        Failure::Exit(USAGE)
    })?;
    serve::start(config, print_config)
}
