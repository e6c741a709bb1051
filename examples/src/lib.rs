//! Helpers that the examples share, such as a local cluster of real processes that an example can kill.

mod backends;
mod cluster;
mod peer;
mod program;

pub use backends::run_with_backends;
pub use cluster::Cluster;
pub use peer::{Process, get, installed, serve};
pub use program::{Signal, check_arguments, coracle_binary, flag, option, options, signal};
