//! Generic handlers that read, list and watch the objects of a recipe, given a description of its resource type.

use std::any::Any;

use coracle_app::request::objects::{self, ObjectAtRevision, ObjectLister, ObjectReader};
use coracle_store::View;
use futures::future::BoxFuture;
use serde::Serialize;

use super::list::{ListPage, PageParams, Pagination};
use crate::handlers::prelude::*;
use crate::handlers::shared::filter::{FilterParams, ListFilter};
use crate::hints;
use crate::response::{json, values};

pub const PREFIX: Param =
    param().description("Include only names that start with this prefix.").example("app/");

params! {
    struct ListParams {
        prefix: Box<str> = PREFIX,
        filter: FilterParams,
        page: PageParams = UNLESS_WATCH,
        mode: ReadOrWatch,
    }

    /// The parameters of a read that offers `format=raw`.
    struct RawReadParams {
        format: Format = JSON_OR_RAW.when(|input| !input.is_watch),
        mode: ReadOrWatch,
    }

    struct DeletePrefixParams {
        prefix: Option<String> = PREFIX,
        /// Confirms that an empty prefix should delete all objects.
        all: bool,
    }
}

/// Describes how to read the objects of one resource type and convert them from `T` to the JSON body `B`.
pub struct ResourceReader<T: 'static, B> {
    pub resource: &'static ObjectReader<T>,
    /// Converts a named object to its JSON representation.
    pub to_json: fn(&str, T) -> B,
    /// Returns the sessions in a body whose `valid_for` must be filled in.
    pub sessions: Option<fn(&mut B) -> Vec<SessionValidityField<'_>>>,
}

/// A session ID, and the response field that gives its remaining validity.
pub type SessionValidityField<'a> = (api::SessionId, &'a mut Option<Span>);

impl<T: Send + 'static, B: Serialize + Send + 'static> ResourceReader<T, B> {
    /// Reads or watches one object. `absent` builds the error if it does not exist.
    pub async fn show(
        &'static self,
        PathParams(name): PathParams<String>,
        QueryParams(mode): QueryParams<ReadOrWatch>,
        mut call: Call,
        absent: fn(&str) -> ApiError,
    ) -> ApiResult<B> {
        let selection = self.resource.selection(&name)?;
        if let Some(watch) = mode.watch {
            return self.watch(call, watch, Some(name), String::new()).await.map(Reply::from);
        }
        if let Some(unchanged) = call.prepare_read(selection, mode.read).await? {
            return Ok(unchanged.into());
        }
        self.object_response(&call, &name, absent).await
    }

    /// Builds the response for one object. The node must already be fresh enough for the read.
    pub async fn object_response(
        &'static self,
        call: &Context,
        name: &str,
        absent: fn(&str) -> ApiError,
    ) -> ApiResult<B> {
        let ObjectAtRevision { value, revision, is_large } =
            call.state.read_object(self.resource, name).await?;
        let Some(shown) = value else { return Err(absent(name).at_revision(revision).into()) };
        let mut bodies = [(self.to_json)(name, shown)];
        self.fill_in_validity(call, &mut bodies).await;
        let json = move || Reply::read(revision, &bodies[0]);
        // Serialize a large object off the async runtime.
        Ok(if is_large { objects::aside(values::bind(json)).await } else { json() })
    }

    /// The handler that lists, counts or watches objects.
    pub async fn list(
        &'static self,
        QueryParams(params): QueryParams<ListParams>,
        mut call: Call,
    ) -> ApiResult<api::ResultPage<B>> {
        let ListParams { prefix, filter, page, mode } = params;
        let prefix = call.name_prefix(&prefix);
        if let Some(watch) = mode.watch {
            return self.watch(call, watch, None, prefix).await.map(Reply::from);
        }

        let (filter, pagination) = ListFilter::new(self.resource.recipe, &prefix, filter, page)?;
        if let Some(unchanged) =
            pagination.prepare_read(&mut call, self.resource.selection_under(&prefix)?, mode.read).await?
        {
            return Ok(unchanged.into());
        }
        if let Some(count) = filter.count(&call, &pagination).await? {
            return Ok(count.reply());
        }

        // The items have no type while they are read, so that this is compiled once and not for each resource type.
        let ObjectLister { names, read, scanned_recipe } = self.resource.lister(None, prefix, self.to_json);
        let read = move |view: View<'_>, name: &str| Some(Box::new(read(view, name)?) as Untyped);
        let all = ObjectLister { names: Box::new(names) as _, read: Box::new(read) as _, scanned_recipe };
        let size = |item: &Untyped| item.downcast_ref::<B>().map_or(0, json::size);
        let mut page = untyped_page(&filter, &call, pagination, all, size).await?;

        let mut items: Vec<B> =
            page.items.drain(..).filter_map(|item| Some(*item.downcast().ok()?)).collect();
        self.fill_in_validity(&call, &mut items).await;
        Ok(page.with_items(items).reply())
    }

    /// Watches one object, or all objects whose names start with `prefix`.
    pub async fn watch(
        &'static self,
        call: Call,
        params: watch::WatchParams,
        name: Option<String>,
        prefix: String,
    ) -> HandlerResult<UntypedReply> {
        let selection = self.resource.selection(name.as_deref().unwrap_or_default())?;
        let write_event = watch::object_event_writer(name.clone(), prefix.clone());
        let warning = name.as_ref().and_then(|name| hints::for_prefix(self.resource.recipe, name.as_bytes()));
        let objects = self.resource.lister(name, prefix, self.to_json);
        let scope = watch::HttpWatchScope::objects(selection, objects, write_event).with_warning(warning);
        watch::open(call, params, scope).await
    }

    /// Fills in the `valid_for` of every session in the bodies.
    async fn fill_in_validity(&self, call: &Context, bodies: &mut [B]) {
        let Some(sessions) = self.sessions else { return };
        let mut sessions: Vec<_> = bodies.iter_mut().flat_map(sessions).collect();
        let ids: Vec<_> = sessions.iter().map(|(id, _)| SessionId(id.value())).collect();
        let valid = call.state.remaining_ttls(&ids).await;
        for ((_, valid_for), left) in sessions.iter_mut().zip(valid) {
            **valid_for = left.map(Span::from);
        }
    }
}

type Untyped = Box<dyn Any + Send>;

fn untyped_page<'a>(
    filter: &'a ListFilter,
    call: &'a Context,
    pagination: Pagination,
    all: ObjectLister<Box<dyn objects::ListNames>, Box<dyn objects::ReadObject<Untyped>>>,
    size: fn(&Untyped) -> usize,
) -> BoxFuture<'a, HandlerResult<ListPage<Untyped>>> {
    Box::pin(filter.page(call, pagination, all, size))
}

/// The prefix of a bulk delete. An empty one requires `all=true`.
pub struct DeletePrefix(pub String);

impl FromParams for DeletePrefix {
    type Params = DeletePrefixParams;

    fn from_params(
        DeletePrefixParams { prefix, all }: Self::Params,
        input: &Input<'_>,
    ) -> HandlerResult<Self> {
        match prefix {
            Some(prefix) if !prefix.is_empty() => Ok(Self(input.call.name_prefix(&prefix))),
            _ if all => Ok(Self(String::new())),
            Some(_) => Err(bad_query("all", "an empty prefix deletes everything; add all=true to confirm")),
            None => Err(bad_query("prefix", "required")),
        }
    }
}

impl Endpoint {
    /// Marks the endpoint that deletes a recipe's objects by [`DeletePrefix`], and sets its `operationId`.
    pub fn deleting_by_prefix(self: Box<Self>, id: &'static str) -> Box<Self> {
        let endpoint = self.audited(Audit::InFile);
        endpoint.operation_id(id).example_query("prefix=app/")
    }
}
