//! Instrumentation for tests and the simulator: injected bugs and a counter of visited rows. Both are compiled out
//! unless their Cargo feature is enabled.

pub mod injected_bug;
pub mod work_counter;
