//! Defines the arguments that supply a value: literally, from a file, or from standard input.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use coracle_client::api::Value;

use crate::support::bytes_arg::into_bytes;
use crate::support::exit::Failure;
use crate::support::input;

#[derive(Debug, clap::Args)]
pub struct ValueArg {
    /// Value to send; reads standard input if omitted or `-`. After `--`, any text is taken literally
    #[arg(id = "content", value_name = "VALUE")]
    value: Option<OsString>,
    /// File to read the value from
    #[arg(long, short, value_name = "FILE", conflicts_with = "content")]
    pub file: Option<PathBuf>,
    /// Content type of the value [default: text if the value is UTF-8, otherwise binary]
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,
}

impl ValueArg {
    /// Reads the whole value into memory.
    pub fn read(mut self) -> Result<Value, Failure> {
        let bytes = match (self.value.take(), &self.file) {
            (Some(value), _) => into_bytes(value),
            (None, Some(file)) => input::read(file)?,
            (None, None) => {
                let bytes = input::read(input::STDIO_NAME)?;
                if bytes.is_empty() {
                    return Err(Failure::Usage(
                        "no value was given, and standard input is empty. Pass '' for an empty value, and put -- before a value that looks like an option".into(),
                    ));
                }
                bytes
            }
        };
        Ok(self.typed(bytes))
    }

    /// Returns `bytes` as a value of the requested content type.
    pub fn typed(&self, bytes: Vec<u8>) -> Value {
        match self.content_type.clone() {
            Some(content_type) => Value::new(bytes, content_type),
            None => Value::from(bytes),
        }
    }
}

/// Splits a `--header NAME=VALUE` argument.
pub fn parse_header(text: &str) -> Result<(&str, &str), Failure> {
    text.split_once('=')
        .ok_or_else(|| Failure::Usage(format!("--header must have the form NAME=VALUE actual={text:?}")))
}

/// Parses `--header` arguments for a batch. The names become lowercase, as they do for a single message.
pub fn parse_headers(texts: &[String]) -> Result<BTreeMap<String, String>, Failure> {
    let pairs = texts.iter().map(|text| parse_header(text));
    pairs.map(|pair| pair.map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned()))).collect()
}
