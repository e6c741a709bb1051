//! How every client command reaches the cluster, and how it shows what it gets.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser};
use coracle_client::api::Span;
use coracle_client::{Coracle, Error, ROTATION_GRACE, TlsOptions};

use crate::exit::{Failure, UNAVAILABLE, code_of};
use crate::output::{Format, Output};
use crate::proof::{self, Proof};

pub const DEFAULT_URL: &str = "http://127.0.0.1:7070";
pub const TIMEOUT: Duration = Duration::from_secs(30);

// These variables are read for `serve`, too, which none of them may stop: they are judged by `Connection::settled`.
fn any_path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

fn any_text() -> impl TypedValueParser<Value = String> {
    OsStringValueParser::new().map(|text| text.to_string_lossy().into_owned())
}

#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Connection and output")]
pub struct Connection {
    /// Base URL of a node; several with commas
    #[arg(long, short = 'u', global = true, env = "CORACLE_URL", default_value = DEFAULT_URL, value_name = "URL", value_parser = any_text())]
    pub url: String,
    /// Authority that signs the servers' certificates, or these themselves, PEM [default: those of the system]
    #[arg(long, global = true, env = "CORACLE_CACERT", value_name = "FILE", value_parser = any_path())]
    pub cacert: Option<PathBuf>,
    /// Our certificate, PEM
    #[arg(long, global = true, env = "CORACLE_CERT", value_name = "FILE", value_parser = any_path())]
    pub cert: Option<PathBuf>,
    /// The private key of our certificate, PEM [default: in the file of --cert]
    #[arg(
        id = "client_key",
        long = "key",
        global = true,
        env = "CORACLE_KEY",
        value_name = "FILE",
        value_parser = any_path()
    )]
    pub key: Option<PathBuf>,
    #[command(flatten)]
    pub who: proof::Flags,
    /// What those flags and their variables come to.
    #[arg(skip)]
    pub proof: Proof,
    #[arg(long, global = true, value_name = "DURATION")]
    #[arg(
        help = "Time for one call with all its retries; waits come on top. If given, a node that does not listen yet is waited for, too [env: CORACLE_TIMEOUT] [default: 30s]"
    )]
    pub timeout: Option<Span>,
    /// Look at what the answering node has: needs no leader, may be old
    #[arg(long, global = true)]
    pub stale: bool,
    /// Form of the output [default: table on a terminal, else json]
    #[arg(long, short = 'o', global = true, value_enum, value_name = "FORMAT")]
    pub output: Option<Format>,
    /// Print the equivalent curl command and do nothing
    #[arg(long, global = true)]
    pub curl: bool,
}

impl Connection {
    /// An empty variable is one that is not set; an empty flag is a slip. A service may start before its cluster does.
    pub fn settled(mut self, is_service: bool) -> Result<Self, Failure> {
        for (name, _) in std::env::vars_os() {
            if let Some(meant) =
                name.to_str().and_then(meant).filter(|meant| std::env::var_os(meant).is_none())
            {
                say!("coracle: warning: the variable {} is ignored: the nearest is {meant}", name.display());
            }
        }
        let is_empty = |variable| std::env::var_os(variable).is_some_and(|value| value.is_empty());
        for (file, flag, variable) in [
            (&mut self.cacert, "--cacert", "CORACLE_CACERT"),
            (&mut self.cert, "--cert", "CORACLE_CERT"),
            (&mut self.key, "--key", "CORACLE_KEY"),
        ] {
            if file.take_if(|file| file.as_os_str().is_empty()).is_some() && !is_empty(variable) {
                return Err(Failure::Usage(format!("{flag} needs the name of a file")));
            }
        }
        if self.url.is_empty() && is_empty("CORACLE_URL") {
            DEFAULT_URL.clone_into(&mut self.url);
        }
        self.proof = self.who.proof(self.url == DEFAULT_URL)?;
        let variable = std::env::var_os("CORACLE_TIMEOUT").filter(|text| !text.is_empty());
        if let (None, Some(text)) = (self.timeout, variable) {
            let timeout = text.to_string_lossy().parse();
            self.timeout =
                Some(timeout.map_err(|error| Failure::Usage(format!("CORACLE_TIMEOUT: {error}")))?);
        }
        self.timeout = self.timeout.or(is_service.then(|| TIMEOUT.into()));
        Ok(self)
    }

    /// What else to try when a command has reached no node.
    pub fn advise(&self) {
        if self.url == DEFAULT_URL {
            say!(
                "coracle: {DEFAULT_URL} is asked where nobody says otherwise: -u or CORACLE_URL name another node"
            );
        }
        if self.timeout.is_none() {
            say!("coracle: --timeout 1m waits that long for a node that is starting");
        }
    }

    /// A client of the cluster, in the trace of whoever has started this command.
    pub fn client(&self) -> Result<Coracle, Failure> {
        let client = self
            .builder(&self.url)?
            .on_waiting(|why| say!("coracle: still trying: {why}"))
            .on_rejected(|why| {
                say!("coracle: authentication failed; waiting for new credentials in the files: {why}");
            })
            .build()?;
        // One that is not valid is as good as none, here as at the server.
        Ok(match std::env::var("TRACEPARENT").ok().and_then(|text| text.parse().ok()) {
            Some(trace) => client.with_traceparent(trace),
            None => client,
        })
    }

    /// How long a command that has nothing else to do waits for rejected credentials to be replaced.
    pub fn rotation_grace(&self) -> Duration {
        ROTATION_GRACE.min(self.timeout.map_or(TIMEOUT, Span::as_duration))
    }

    /// A client of one node only, for questions about that node.
    pub fn client_of(&self, url: &str, deadline: Duration) -> Result<Coracle, Failure> {
        Ok(self.builder(url)?.deadline(deadline).build()?)
    }

    /// For calls that need no name: no password is asked for and no file is read. A proxy may still want its token.
    pub fn nameless(&self) -> Self {
        let proof = Some(self.proof.clone()).filter(|it| matches!(it, Proof::Token(_)));
        Self { proof: proof.unwrap_or_default(), ..self.clone() }
    }

    /// Whether a node may be told who we are: it was named, or the cluster lists it with the scheme of all that were.
    fn is_trusted(&self, urls: &str) -> bool {
        let each = |urls: &str| -> Vec<String> {
            let urls = urls.split(',').map(|url| url.trim().trim_end_matches('/').to_lowercase());
            urls.filter(|url| !url.is_empty()).collect()
        };
        let (named, is_secure) = (each(&self.url), |url: &String| url.starts_with("https://"));
        each(urls)
            .iter()
            .all(|url| named.contains(url) || named.iter().all(|it| is_secure(it) == is_secure(url)))
    }

    fn builder(&self, urls: &str) -> Result<coracle_client::Builder, Failure> {
        let tls = TlsOptions {
            ca_file: self.cacert.clone(),
            cert_file: self.cert.clone(),
            key_file: self.key.clone(),
        };
        let builder = Coracle::builder()
            .endpoints([urls])
            .tls(tls)
            .deadline(self.timeout.map_or(TIMEOUT, Span::as_duration))
            .fail_fast(self.timeout.is_none())
            .on_token_expiry(crate::access::advice::token_expires)
            .stale(self.stale)
            .show_only(self.curl);
        if self.curl || !self.is_trusted(urls) { Ok(builder) } else { self.proof.give(builder) }
    }

    pub fn output(&self) -> Output {
        Output::new(self.output)
    }
}

/// The variable of a connection that a name is, or seems meant for.
fn meant(name: &str) -> Option<String> {
    let rest = name.strip_prefix("CORACLE_")?.replace('_', "").to_uppercase();
    let is_url = ["ADDR", "ADDRESS", "HTTPADDR", "ENDPOINT", "ENDPOINTS"].contains(&&*rest);
    let is_near = |known: &&str| {
        strsim::osa_distance(&rest, &known.replace('_', "")) <= 1 || (is_url && *known == "URL")
    };
    let known = ["URL", "CACERT", "CERT", "KEY", "TOKEN", "TOKEN_FILE", "USER", "PASSWORD_FILE", "TIMEOUT"];
    let known = known.into_iter().find(is_near).or((rest == "PASSWORD").then_some("PASSWORD_FILE"))?;
    Some(format!("CORACLE_{known}"))
}

/// Make a call again and again while no node can answer it: for commands that outlive an outage.
pub async fn patiently<T, F>(call: impl Fn() -> F) -> Result<T, Error>
where
    F: IntoFuture<Output = Result<T, Error>>,
{
    loop {
        let pause = match call().await {
            Err(error) if code_of(&error) == UNAVAILABLE => {
                say!("coracle: trying again: {error}");
                error.retry_after().unwrap_or_default()
            }
            answer => return answer,
        };
        tokio::time::sleep(pause.max(Duration::from_millis(500))).await;
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::args::Args;

    #[test]
    fn a_member_is_told_who_we_are_only_by_the_scheme_that_was_named() {
        for (named, listed, is_trusted) in [
            ("https://a:1", "https://b:1", true),
            ("a:1", "http://b:1", true),
            ("https://a:1", "http://a:1", false),
            ("HTTPS://a:1", "b:1", false),
            ("https://a:1", "https://b:1,http://c:1", false),
            ("https://a:1,http://b:1", "http://b:1/", true),
            ("https://a:1,http://b:1", "http://c:1", false),
        ] {
            let connection = Args::parse_from(["coracle", "whoami", "-u", named]).connection;
            assert_eq!(connection.is_trusted(listed), is_trusted, "{named} {listed}");
        }
    }
}
