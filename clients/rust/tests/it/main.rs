//! Tests the client against scripted servers: what it sends, when it retries, and what it returns.

mod access;
mod batches;
mod calls;
mod claims;
mod close;
mod combined_acks;
mod contact;
mod dropped;
mod fake;
#[cfg(target_os = "linux")]
mod fixture;
mod groups;
mod lists;
mod locks;
mod renewals;
mod retry;
mod sends;
mod services;
mod sessions;
mod settling;
mod tls;
mod topics;
mod watch;
mod work;
mod worker;
