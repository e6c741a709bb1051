//! Tests of a node as a process: startup, signals and systemd.

mod demo;
mod etcd_flags;
mod signals;
mod startup;
mod systemd;
