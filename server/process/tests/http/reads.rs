//! Tests of lists, change streams and the encoding of values.

mod change_streams;
mod changed_names;
mod history;
mod lists;
mod streams;
mod value_encoding;
