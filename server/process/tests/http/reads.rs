//! Tests of lists and change streams.

mod change_streams;
mod lists;
mod streams;
