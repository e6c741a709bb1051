//! The `serve` command, which runs a node. The server crate defines the settings, their precedence and their help
//! text; this module turns them into flags.

use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, FromArgMatches, value_parser};
use coracle_server::config::{LogFormat, SETTINGS, etcd};
use coracle_server::{Config, RunError, budget, logging, memory};

use crate::support::exit::{ERROR, Failure, USAGE};

const EXAMPLES: &str = "Examples:
  coracle serve
  coracle serve --data /var/lib/coracle --listen 10.0.0.1:7070 --peer-listen 10.0.0.1:7071 --peer-secret-file peer.secret
  coracle serve --join http://10.0.0.1:7070 --peer-secret-file peer.secret      on another machine: add a member
  coracle serve --name n1 --initial-cluster n1=10.0.0.1:7071,n2=10.0.0.2:7071,n3=10.0.0.3:7071 \\
      --listen 10.0.0.1:7070 --peer-listen 10.0.0.1:7071 --peer-secret-file peer.secret
  coracle serve --config coracle.toml --print-config

Each flag can also be set as the environment variable CORACLE_<FLAG> or as a key in the TOML file. Flags take \
precedence over variables, and variables over the file.";

/// The arguments of `serve`. Settings are kept as unparsed name and value pairs.
#[derive(Debug)]
pub struct ServeArgs {
    config: Option<PathBuf>,
    print_config: bool,
    flags: Vec<(String, String)>,
}

impl clap::Args for ServeArgs {
    fn augment_args(command: clap::Command) -> clap::Command {
        let config = Arg::new("config")
            .long("config")
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .help("Configuration file in TOML format [env: CORACLE_CONFIG=]");
        let print = Arg::new("print_config")
            .long("print-config")
            .action(ArgAction::SetTrue)
            .help("Print every setting with its value and source, then exit");

        let settings = SETTINGS.iter().map(|setting| {
            // clap needs a `'static` string. The leak is small: one string per flag.
            let arg = Arg::new(setting.name).long(&*setting.flag().leak()).help_heading(setting.heading);
            if setting.value_name.is_empty() {
                // A boolean flag without a value means true.
                let arg = arg.num_args(0..=1).require_equals(true).default_missing_value("true");
                return arg.value_name("BOOL").help(setting.help);
            }

            let default = match setting.default {
                "" => String::new(),
                default => format!(" [default: {default}]"),
            };
            arg.value_name(setting.value_name)
                .action(if setting.is_list() { ArgAction::Append } else { ArgAction::Set })
                .allow_hyphen_values(true)
                .help(&*format!("{}{default}", setting.help).leak())
        });

        command.after_help(EXAMPLES).arg(config).arg(print).args(settings)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ServeArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let joined = |name| Some(matches.get_many::<String>(name)?.cloned().collect::<Vec<_>>().join(","));
        let flags = SETTINGS.iter().filter_map(|s| Some((s.name.to_owned(), joined(s.name)?))).collect();
        Ok(Self {
            config: matches.get_one("config").cloned(),
            print_config: matches.get_flag("print_config"),
            flags,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Prints a clap error or the help, and exits. If `serve` is set to log JSON, its errors are printed as a JSON log
/// line.
pub fn exit_with_usage_error(words: &[OsString], error: &clap::Error) -> ! {
    let is_serve = words.get(1).is_some_and(|word| word == "serve");
    let of_etcd = etcd_flag_error(error).filter(|_| is_serve);
    let error = of_etcd.as_ref().unwrap_or(error);
    if error.use_stderr() && is_serve {
        let flag = value_of("--log-format", words);
        let file = value_of("--config", words);
        let format = LogFormat::from_settings(flag, std::env::vars_os(), file.as_deref().map(Path::new));
        if format == LogFormat::Json {
            logging::log_fatal(format, error.to_string().trim_start_matches("error: ").trim_end());
            std::process::exit(error.exit_code());
        }
    }
    error.exit()
}

/// Replaces the error for an unknown flag if it is one of etcd's, because the most similar name is rarely its counterpart.
fn etcd_flag_error(error: &clap::Error) -> Option<clap::Error> {
    let flag = error.get(ContextKind::InvalidArg).filter(|_| error.kind() == ErrorKind::UnknownArgument)?;
    let flag = flag.to_string();
    let advice = etcd::advice(flag.trim_start_matches('-'), |it| format!("--{}", it.replace('_', "-")))?;
    Some(clap::Error::raw(ErrorKind::UnknownArgument, format!("{flag} is a flag of etcd: {advice}\n")))
}

/// Returns an error if `serve` was given a global client flag, which would appear to secure the node but do nothing.
pub fn client_flag_error(words: &[OsString]) -> Option<clap::Error> {
    let instead = [
        ("--cert", "set a node's certificate with --tls-cert"),
        ("--key", "set a node's private key with --tls-key"),
        ("--cacert", "set a node's trusted CAs with --tls-client-ca, --peer-tls-ca and --join-ca"),
        (
            "--token",
            "--admin-token-file enables authentication on a new cluster, and --tls-client-auth required rejects clients without a certificate",
        ),
        (
            "--token-file",
            "--admin-token-file enables authentication on a new cluster, and --join-token-file joins a cluster that has it enabled",
        ),
        (
            "--user",
            "a node runs as the user that starts it, and --admin-token-file enables authentication on a new cluster",
        ),
        ("--password-file", "--admin-token-file enables authentication on a new cluster"),
        ("--url", "set a node's addresses with --listen, --advertise-url and --join"),
    ];

    let own = &words[words.iter().position(|word| word == "serve")?..];
    let (flag, instead) = instead.into_iter().find(|(flag, _)| value_of(flag, own).is_some())?;
    let message = format!("{flag} applies only to client commands: {instead}\n");
    Some(clap::Error::raw(ErrorKind::ArgumentConflict, message))
}

fn value_of(flag: &str, words: &[OsString]) -> Option<String> {
    let mut words = words.iter().map(|word| word.to_string_lossy());
    let word = words.find(|word| word.split('=').next() == Some(flag))?;
    word.split_once('=').map(|(_, value)| value.to_owned()).or_else(|| words.next().map(String::from))
}

pub fn run(serve: &ServeArgs) -> Result<(), Failure> {
    configure_allocator();

    let file = serve.config.as_deref();
    let config = Config::load(serve.flags.iter().cloned(), std::env::vars_os(), file).map_err(|error| {
        let flag = serve.flags.iter().find(|(name, _)| name == "log_format").map(|(_, text)| text.clone());
        logging::log_fatal(LogFormat::from_settings(flag, std::env::vars_os(), file), &error.to_string());
        Failure::Exit(USAGE)
    })?;
    start(config, serve.print_config)
}

/// This may start the program over, so it precedes reading the configuration.
pub fn configure_allocator() {
    if let Err(error) = coracle_server::configure_allocator() {
        report!(
            "coracle: cannot configure the allocator for a small memory limit; set MIMALLOC_PURGE_DELAY=0: {error}"
        );
    }
}

/// Runs a node, or only prints its settings.
pub fn start(config: Config, print_config: bool) -> Result<(), Failure> {
    let format = config.log_format;
    if print_config {
        for warning in config.warnings() {
            report!("{}", logging::format::warning(format, warning));
        }
        let mut out = std::io::stdout().lock();
        for line in budget::describe_settings(&config, memory::available()) {
            writeln!(out, "{line}")?;
        }
        return Ok(());
    }
    coracle_server::serve(config).map_err(|error| {
        // As with the rest of the log, a reader that has stalled must not keep the process from exiting.
        logging::log_fatal(format, &error.to_string());
        Failure::Exit(if matches!(error, RunError::Config(_)) { USAGE } else { ERROR })
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::args::{Args, Command};

    #[test]
    fn flags_become_settings() {
        let line = [
            "coracle",
            "serve",
            "--peer-listen",
            "127.0.0.1:9",
            "--tls-client-auth",
            "none",
            "--config",
            "f",
        ];
        let Command::Serve(serve) = Args::parse_from(line).command else { panic!() };
        assert_eq!(serve.config.as_deref(), Some("f".as_ref()));
        assert_eq!(
            serve.flags,
            [
                ("peer_listen".to_owned(), "127.0.0.1:9".to_owned()),
                ("tls_client_auth".to_owned(), "none".to_owned())
            ]
        );
    }
}
