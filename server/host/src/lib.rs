//! What a node stands on: its settings, and the addresses, memory, open files and log lines of its machine.

pub mod addresses;
pub mod audit;
pub mod config;
pub mod descriptors;
pub mod memory;
pub mod otlp;
pub mod reminder;
pub mod telemetry;

pub use config::Config;
