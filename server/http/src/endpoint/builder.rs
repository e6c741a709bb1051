//! The methods with which a route states its properties and its documentation.
//!
//! They are never inlined, because hundreds of calls would then take long to compile.

use coracle_api::{ErrorCode, WatchFrame};
use coracle_app::auth::audit::Audit;
use schemars::JsonSchema;

use super::operation::{Content, schema_of};
use super::{Endpoint, Urgency};
use crate::request::param::Param;
use crate::response::values;

impl Endpoint {
    /// Marks a destructive or administrative endpoint. If only some of its requests are, the handler calls
    /// `start_audit` instead.
    #[inline(never)]
    pub fn audited(mut self: Box<Self>, audit: Audit) -> Box<Self> {
        self.audit = audit;
        self
    }

    /// Marks a POST that acquires something that would block other clients. It is skipped if its client has already
    /// disconnected. Other writes are applied, because some clients send them and close without waiting.
    #[inline(never)]
    pub fn acquiring(mut self: Box<Self>) -> Box<Self> {
        self.acquires = true;
        self.urgency = Urgency::Claim;
        self
    }

    /// Sets how the endpoint is treated under overload. A DELETE is exempt, and an acquiring POST is a claim.
    #[inline(never)]
    pub fn urgency(mut self: Box<Self>, urgency: Urgency) -> Box<Self> {
        self.urgency = urgency;
        self
    }

    /// Marks a POST whose response shows state directly, and not the result of a write that the state machine has
    /// authorized.
    #[inline(never)]
    pub fn exposing_state(mut self: Box<Self>) -> Box<Self> {
        self.exposes_state = true;
        self
    }

    /// Marks an endpoint that an operator uses while enabling authentication.
    #[inline(never)]
    pub fn auth_setup(mut self: Box<Self>) -> Box<Self> {
        self.is_auth_setup = true;
        self
    }

    /// Marks an endpoint whose responses contain stored values.
    #[inline(never)]
    pub fn with_values(mut self: Box<Self>) -> Box<Self> {
        self.has_values = true;
        self.operation.query.insert(0, values::PARAM);
        self
    }

    /// Sets the one-sentence summary, which must end with a period.
    #[inline(never)]
    pub fn summary(mut self: Box<Self>, text: &'static str) -> Box<Self> {
        self.operation.summary = text;
        self
    }

    /// Sets the details that the summary leaves out.
    #[inline(never)]
    pub fn description(mut self: Box<Self>, text: &'static str) -> Box<Self> {
        self.operation.description = text;
        self
    }

    /// Sets the `operationId`, which generated clients use as a method name. The default follows the path.
    #[inline(never)]
    pub fn operation_id(mut self: Box<Self>, id: &'static str) -> Box<Self> {
        self.operation.id = id;
        self
    }

    /// Documents a parameter of the path differently than its type does.
    #[inline(never)]
    pub fn path_param(mut self: Box<Self>, param: &Param) -> Box<Self> {
        self.operation.path.insert(0, *param);
        self
    }

    /// Documents a query parameter that an extractor reads on this route only.
    #[inline(never)]
    pub fn query_param(mut self: Box<Self>, param: &Param) -> Box<Self> {
        self.operation.query.insert(self.has_values.into(), *param);
        self
    }

    /// Sets an example `name=value` for an endpoint that requires one of several parameters.
    #[inline(never)]
    pub fn example_query(mut self: Box<Self>, pair: &'static str) -> Box<Self> {
        self.operation.example_query = pair;
        self
    }

    /// Sets an example of an optional body.
    #[inline(never)]
    pub fn example_body(mut self: Box<Self>, body: &'static str) -> Box<Self> {
        self.operation.example_body = body;
        self
    }

    /// Documents the body as required, with an example unless that is empty.
    #[inline(never)]
    pub fn required_body(mut self: Box<Self>, body: &'static str) -> Box<Self> {
        self.operation.requires_body = true;
        self.operation.example_body = body;
        self
    }

    /// Sets the statuses of the handler's `Reply`, instead of 200.
    #[inline(never)]
    pub fn statuses(mut self: Box<Self>, statuses: &'static [u16]) -> Box<Self> {
        self.operation.statuses = Some(statuses);
        self
    }

    /// Adds a successful response besides the handler's `Reply`.
    #[inline(never)]
    pub fn responds(mut self: Box<Self>, status: u16, content: Content) -> Box<Self> {
        self.operation.other_responses.push((status, content));
        self
    }

    /// Adds a successful JSON response besides the handler's `Reply`.
    #[inline(never)]
    pub fn responds_with<T: JsonSchema>(self: Box<Self>, status: u16) -> Box<Self> {
        self.responds(status, Content::Json(schema_of::<T>()))
    }

    /// Sets the headers of a raw response, instead of those of a key.
    #[inline(never)]
    pub fn raw_headers(mut self: Box<Self>, names: &'static [&'static str]) -> Box<Self> {
        self.operation.raw_headers = Some(names);
        self
    }

    /// Documents the header `Coracle-Warning`.
    #[inline(never)]
    pub fn warning(mut self: Box<Self>) -> Box<Self> {
        self.operation.warns = true;
        self
    }

    /// Documents a stream of frames `F`, which the parameter `when` requests.
    #[inline(never)]
    pub fn streams<F: JsonSchema>(mut self: Box<Self>, when: &'static str) -> Box<Self> {
        self.operation.stream = Some((schema_of::<F>(), when));
        self
    }

    /// Documents a watch whose snapshots have items of type `I`.
    #[inline(never)]
    pub fn watches<I: JsonSchema>(self: Box<Self>) -> Box<Self> {
        self.streams::<WatchFrame<I>>("watch=true").problems(&[ErrorCode::Compacted])
    }

    /// Adds the error codes that do not follow from the parameters and the body.
    #[inline(never)]
    pub fn problems(mut self: Box<Self>, codes: &[ErrorCode]) -> Box<Self> {
        self.operation.problems.extend(codes);
        self
    }

    /// Describes what a shared query parameter means for this endpoint.
    pub fn param_description(mut self: Box<Self>, name: &str, text: &'static str) -> Box<Self> {
        let param = self.operation.query.iter_mut().find(|param| param.name == name);
        param.expect("the handler has this parameter").description = text;
        self
    }
}
