//! Tests of how the node parses requests and rejects invalid ones.

mod bad_input;
mod bad_recipe_input;
mod conditions;
mod names;
mod requests;
mod schema_violations;
