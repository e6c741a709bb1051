//! Defines the arguments that select objects, either one by name or several by prefix.

use std::ffi::OsString;

use crate::support::bytes_arg::bytes;
use crate::support::exit::Failure;

// The prefix argument of list commands. A doc comment here would become the help text of those commands.
#[derive(Debug, clap::Args)]
pub struct PrefixArg {
    /// Prefix of the names to list [default: all]
    #[arg(value_name = "PREFIX")]
    pub word: Option<OsString>,
    /// Prefix of the names to list; the same as the PREFIX argument
    #[arg(long, value_name = "PREFIX", num_args = 0..=1, default_missing_value = "")]
    pub prefix: Option<OsString>,
}

impl PrefixArg {
    /// Returns the prefix. `P`, `--prefix P` and `P --prefix` are equivalent. Fails if two prefixes are given.
    pub fn bytes(&self) -> Result<&[u8], Failure> {
        match [&self.word, &self.prefix].map(|given| given.as_deref().map_or_default(bytes)) {
            [given, b""] | [b"", given] => Ok(given),
            _ => Err(Failure::Usage("two prefixes were given: specify only one".into())),
        }
    }

    pub fn text(&self) -> Result<&str, Failure> {
        str::from_utf8(self.bytes()?).map_err(|_| Failure::Usage("the prefix is not UTF-8".into()))
    }
}

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("which").required(true).args(["name", "prefix"])))]
pub struct NameOrPrefixArg {
    /// Name of the object to delete
    pub name: Option<String>,
    /// Prefix of the names to delete
    #[arg(long, value_name = "PREFIX", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub prefix: Option<String>,
}
