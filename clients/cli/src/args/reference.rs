//! Generates the CLI reference.
