//! A node's environment: its settings, network addresses, memory and file limits, logging, audit log and trace export.

pub mod addresses;
pub mod audit;
pub mod budget;
pub mod config;
pub mod file_limit;
pub mod log_throttle;
pub mod logging;
pub mod memory;
pub mod otlp;

pub use config::Config;
