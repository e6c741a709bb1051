//! Tests of bootstrap, membership changes and cluster-wide settings.

mod addresses;
mod foreign_nodes;
mod identity;
mod join;
mod membership;
mod one_configuration;
mod scale_down;
mod scenarios;
mod settings;
mod timeouts;
