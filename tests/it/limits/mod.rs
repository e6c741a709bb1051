//! Tests of resource limits: overload, large inputs, slow readers and many clients.

mod file_descriptors;
mod garbage_input;
mod many_waiters;
mod overload;
#[cfg(target_os = "linux")]
mod request_cost;
mod scale;
mod slow_readers;
