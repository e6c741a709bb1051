//! The real-process tests of the fast tier: a subset of `main.rs`, run against the debug build with its assertions.
//!
//! A module belongs here only if it takes a few seconds and needs no other program and no privilege.

mod api {
    mod idempotency;
}
mod cluster {
    mod join;
    mod timeouts;
}
mod faults {
    mod crash;
}
mod process {
    mod demo;
    mod signals;
    mod startup;
}
mod recipes {
    mod locks;
}
mod storage {
    mod formats;
}
