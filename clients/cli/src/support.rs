//! Provides what the commands share: argument types, the connection and its credentials, input, output and exit codes.

pub(crate) mod atomic_file;
pub(crate) mod auth_hints;
pub(crate) mod bytes_arg;
pub(crate) mod child_env;
pub(crate) mod comment_arg;
pub(crate) mod connection;
pub(crate) mod credentials;
pub(crate) mod curl;
pub(crate) mod dash_values;
pub(crate) mod exit;
pub(crate) mod input;
pub(crate) mod interrupt;
pub(crate) mod lines;
pub(crate) mod list_args;
pub(crate) mod name_args;
pub(crate) mod output;
pub(crate) mod password;
pub(crate) mod progress;
pub(crate) mod reload;
pub(crate) mod script;
pub(crate) mod settle;
pub(crate) mod token_expiry;
pub(crate) mod value_arg;
