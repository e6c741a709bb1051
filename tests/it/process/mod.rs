//! Tests of a node as a process: startup, signals and systemd.

mod demo;
mod signals;
mod startup;
mod systemd;
