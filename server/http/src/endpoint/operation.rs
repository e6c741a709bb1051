//! Collects the documentation of an endpoint. Most of it comes from the types of its handler.

use axum::response::Response;
use coracle_api::ErrorCode;
use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::request::body::BodyKind;
use crate::request::param::Param;
use crate::response::problem::HandlerResult;
use crate::response::reply::{Reply, UntypedReply};

/// Returns the schema of one type from a generator.
pub type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// Only the generator of the OpenAPI document needs these schemas, so release builds do not compile them.
pub const fn schema_of<T: JsonSchema>() -> SchemaOf {
    const {
        if cfg!(debug_assertions) {
            SchemaGenerator::subschema_for::<T>
        } else {
            SchemaGenerator::subschema_for::<()>
        }
    }
}

/// Documents the type `$body` with the schema of `$released`, including its name, which generated clients depend on.
macro_rules! documented_as {
    ($body:ty, $released:ty) => {
        impl schemars::JsonSchema for $body {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                <$released as schemars::JsonSchema>::schema_name()
            }

            fn schema_id() -> std::borrow::Cow<'static, str> {
                <$released as schemars::JsonSchema>::schema_id()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                <$released as schemars::JsonSchema>::json_schema(generator)
            }
        }
    };
}
pub(crate) use documented_as;

/// The kind of body that a successful response has.
#[derive(Clone, Copy)]
pub enum Content {
    None,
    /// A stored value with its stored content type.
    Value,
    Text(&'static str),
    /// The bytes of a file.
    File,
    Json(SchemaOf),
}

/// An operation of the OpenAPI document. The builder methods of `Endpoint` explain the fields that they set.
#[derive(Default)]
pub struct Operation {
    pub id: &'static str,
    pub summary: &'static str,
    pub description: &'static str,
    pub path: Vec<Param>,
    /// A name occurs twice if its meaning depends on the request. A parameter without a description is not accepted.
    pub query: Vec<Param>,
    pub example_query: &'static str,
    pub body: BodyKind,
    pub body_schema: Option<SchemaOf>,
    pub requires_body: bool,
    pub example_body: &'static str,
    /// The schema of the handler's [`Reply`].
    pub reply: Option<SchemaOf>,
    pub statuses: Option<&'static [u16]>,
    pub other_responses: Vec<(u16, Content)>,
    pub raw_headers: Option<&'static [&'static str]>,
    pub warns: bool,
    pub stream: Option<(SchemaOf, &'static str)>,
    pub problems: Vec<ErrorCode>,
}

impl Operation {
    /// Adds the `fields` of a struct of parameters, each with the function that describes its type.
    pub fn add_group(&mut self, group: &Param, fields: &[Param], describers: &[fn(&Param, &mut Self)]) {
        let first = self.query.len();
        for (field, describe) in fields.iter().zip(describers) {
            self.problems.extend(field.problems);
            describe(field, self);
        }
        if !group.documents.is_empty() {
            let all = self.query.split_off(first);
            let find = |name| all.iter().find(|it| it.name == name).expect("the group has this parameter");
            self.query.extend(group.documents.iter().copied().map(find));
        }
        for param in self.query[first..].iter_mut().filter(|param| param.requires.is_empty()) {
            param.requires = group.requires;
        }
    }

    pub fn accepts(&self, name: &str) -> bool {
        self.query.iter().any(|param| param.name == name && !param.description.is_empty())
    }
}

/// An extractor or a response that documents itself.
pub trait Describe {
    fn describe(_: &mut Operation) {}
}

/// An extractor that rejects unknown parameters, and that a handler must therefore end with.
pub trait LastExtractor: Describe {}

impl Describe for HandlerResult<Response> {}
impl Describe for HandlerResult<UntypedReply> {}

impl<T: JsonSchema> Describe for HandlerResult<Reply<T>> {
    fn describe(operation: &mut Operation) {
        operation.reply = Some(schema_of::<T>());
    }
}

/// A handler whose arguments and result document themselves. `T` is the same as in axum's `Handler`.
pub trait DescribedHandler<T> {
    const PARTS: &[fn(&mut Operation)];
}

macro_rules! described_handler {
    ($($argument:ident)*) => {
        impl<H, F, M, $($argument: Describe,)* L: LastExtractor> DescribedHandler<(M, $($argument,)* L)> for H
        where
            H: FnOnce($($argument,)* L) -> F,
            F: Future<Output: Describe>,
        {
            const PARTS: &[fn(&mut Operation)] = &[$($argument::describe,)* L::describe, F::Output::describe];
        }
    };
}

described_handler!();
described_handler!(A);
described_handler!(A B);
