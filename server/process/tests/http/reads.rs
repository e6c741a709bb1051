//! Tests of lists, change streams and the encoding of values.

mod attention;
mod change_streams;
mod changed_names;
mod filters;
mod history;
mod lists;
mod streams;
mod value_encoding;
