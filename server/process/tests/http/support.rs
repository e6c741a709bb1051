//! The test server, the HTTP client and other helpers that these tests share.

pub(crate) mod client;
pub(crate) mod initial_member;
pub(crate) mod pages;
pub(crate) mod rejections;
pub(crate) mod server;
