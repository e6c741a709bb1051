//! The real-process tests of the fast tier: a subset of `main.rs`, run against the debug build with its assertions.
//!
//! A module belongs here only if it takes a few seconds and needs no other program and no privilege. It must
//! also pass on a machine that stalls, so clusters of several nodes use `Cluster::start_stable`.

mod api {
    mod idempotency;
}
mod build;
mod cluster {
    mod join;
}
mod process {
    mod etcd_flags;
    mod signals;
    mod startup;
}
mod recipes {
    mod locks;
}
mod storage {
    mod formats;
}
