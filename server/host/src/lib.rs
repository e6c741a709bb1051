//! A node's environment: its settings, network addresses, memory and file limits, logging, audit log and trace export.

pub mod addresses;
pub mod audit;
pub mod config;
pub mod descriptors;
pub mod memory;
pub mod otlp;
pub mod reminder;
pub mod telemetry;

pub use config::Config;
