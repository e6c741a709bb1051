"""Builds the model from the OpenAPI document: one plain call for each JSON operation."""

import re
from collections.abc import Iterator
from dataclasses import replace

from .model import Api, Body, Operation, Param, Struct, Type
from .schemas import Json, Schemas, UnsupportedError, summary

# Parameters that select a stream, or that the transport sets. Header parameters are left out
# too, because each one that a caller needs also exists as a query parameter.
RESERVED = {"watch", "initial", "heartbeat", "on_gap", "hold", "on_disconnect"}
RESERVED |= {"format", "values", "idempotency_key"}
STREAM_ONLY = {"watch=true", "hold=true", "format=prometheus"}

# `kv.put` and `kv.append` already use the `?key=` form that these operations describe.
SKIPPED = {"openapi", "kv.put_exact", "kv.append_exact"}
# Servers before 0.1.5 lack these, so the calls for batches use `batch=true`.
SKIPPED |= {"queues.send_batch", "topics.publish_batch"}
# The libraries combine concurrent sends by themselves.
SKIPPED |= {"queues.send_combined", "topics.publish_combined"}

# The result without any flag, for operations whose flags select another kind of response.
RESULTS = {
    "kv_get": "Entry",
    "kv_list": "KvList",
    "queues_messages_create": "QueueSent",
    "sessions_list": "SessionPage",
}

# Clients decode stream frames by hand, and need these structs for their contents.
STREAMED = ("ChangedNames", "Event", "TopicMessage")


def load(document: Json) -> Api:
    """Returns the model, or raises `UnsupportedError` with the place that it cannot express."""
    schemas = Schemas(document)
    operations: list[Operation] = []
    for path, methods in document["paths"].items():
        for method, node in methods.items():
            if node["operationId"] not in SKIPPED and _json_responses(schemas, node):
                try:
                    operations.extend(_calls(schemas, method.upper(), path, node))
                except UnsupportedError as error:
                    raise UnsupportedError(f"{node['operationId']}: {error}") from None

    sent = schemas.reachable(call.body.type for call in operations if call.body)
    received = schemas.reachable(
        [*(call.result for call in operations), *map(schemas.named, STREAMED)]
    )
    in_query = schemas.reachable(param.type for call in operations for param in call.query)
    used = sorted(sent | received | in_query)
    codes = schemas.named("Code").values
    if not codes:
        raise UnsupportedError("the schema Code lists no error codes")
    return Api(
        structs={
            name: Struct(name, schemas.docs[name], fields, name in sent, name in received)
            for name in used
            if (fields := schemas.fields.get(name)) is not None
        },
        enums={name: schemas.enums[name] for name in used if name in schemas.enums},
        codes=tuple(sorted(codes)),
        operations=tuple(sorted(operations, key=lambda call: call.name)),
    )


def _calls(schemas: Schemas, method: str, path: str, node: Json) -> Iterator[Operation]:
    """Splits an operation whose request or response depends on a flag into one call for each."""
    call = _operation(schemas, method, path, node)
    if path == "/v1/kv/{key}":
        # A path cannot express keys such as `a//b` and `..`, but the query can express all keys.
        call = replace(call, path="/v1/kv", path_params=(), query=call.path_params + call.query)

    if call.name == "kv_get":
        yield _without(call, "history", "limit", "cursor")
        history = _with_flag(call, "history", "kv_history", "List a key's retained versions.")
        yield replace(history, result=schemas.named("KvHistory"))
    elif call.name == "kv_list":
        ranged = _without(call, "key", "history", "if_match", "if_none_match")
        yield replace(ranged, doc="List keys.")
    elif call.name == "kv_delete_range":
        ranged = _without(call, "key", "return", "if_match", "if_none_match")
        yield replace(ranged, doc="Delete a range of keys.")
    elif call.name == "sessions_list":
        yield _without(call, "brief")
        doc = "List sessions, with counts of what is attached to them."
        brief = _with_flag(call, "brief", "sessions_list_brief", doc)
        yield replace(brief, result=schemas.named("SessionBriefPage"))
    elif call.name == "queues_redrive":
        # An empty list sends no `id`, which would move all dead letters. Clients have a method for
        # a redrive by ID, which checks that.
        yield _without(call, "id")
    elif call.name == "counters_put":
        yield replace(call, body=Body(Type("int"), required=True))
    elif any(param.name == "batch" for param in call.query):
        yield _without(call, "batch")
        is_queue = call.name.startswith("queues")
        many = schemas.named("QueueSentMany") if is_queue else call.result
        items = schemas.named("QueueSendMany" if is_queue else "PublishBatch")
        batch = _with_flag(call, "batch", f"{call.name}_batch", "Send several messages at once.")
        yield replace(batch, body=Body(items, required=True), result=many)
    else:
        yield call


def _operation(schemas: Schemas, method: str, path: str, node: Json) -> Operation:
    declared = [schemas.resolve(param) for param in node.get("parameters", ())]
    in_path = {one["name"]: _param(schemas, one) for one in declared if one["in"] == "path"}
    query = [
        _param(schemas, one)
        for one in declared
        if one["in"] == "query"
        and one["name"] not in RESERVED
        and one.get("x-with") not in STREAM_ONLY
    ]
    formats = [schemas.type(one["schema"]).values for one in declared if one["name"] == "format"]
    name = re.sub(r"[.-]", "_", node["operationId"])
    return Operation(
        name=name,
        doc=summary({"description": node.get("summary") or node.get("description", "")}),
        method=method,
        path=path,
        path_params=tuple(in_path[key] for key in re.findall(r"{(\w+)}", path)),
        query=tuple(sorted(query, key=lambda param: not param.required)),
        fixed_query=(("format", "json"),) if any("json" in one for one in formats) else (),
        body=_body(schemas, node.get("requestBody")),
        result=schemas.named(RESULTS[name])
        if name in RESULTS
        else schemas.union([schemas.type(one) for one in _json_responses(schemas, node)]),
        may_be_empty=bool({"204", "304"} & node["responses"].keys()),
        # A replayed renewal would report validity that it did not extend.
        idempotency_key=any(one["name"] == "Idempotency-Key" for one in declared)
        and not name.endswith("_renew"),
        authenticated=node.get("security") not in ([], [{}]),
    )


def _param(schemas: Schemas, node: Json) -> Param:
    name, dotted, _ = node["name"].partition(".")  # `meta.owner` is an example of `meta.KEY`.
    kind = Type("map", item=Type("string")) if dotted else schemas.type(node["schema"])
    return Param(name, kind, node.get("required", False), summary(node))


def _body(schemas: Schemas, node: Json | None) -> Body | None:
    if node is None:
        return None
    content = node["content"]
    raw = "*/*" in content or "application/octet-stream" in content
    kind = Type("value") if raw else schemas.type(content["application/json"]["schema"])
    return Body(kind, node.get("required", False))


def _json_responses(schemas: Schemas, node: Json) -> list[Json]:
    """Returns the object schemas of the successful JSON responses."""
    return [
        one
        for status, response in node["responses"].items()
        if status.startswith("2")
        if (media := schemas.resolve(response).get("content", {}).get("application/json"))
        for one in _objects(schemas, media["schema"])
    ]


def _objects(schemas: Schemas, schema: Json) -> Iterator[Json]:
    """Drops the alternatives of other formats: a raw stored value and Prometheus targets."""
    target = schemas.resolve(schema)
    if "properties" in target or "allOf" in target:
        yield schema
    else:
        for option in target.get("anyOf") or target.get("oneOf") or ():
            yield from _objects(schemas, option)


def _without(call: Operation, *names: str) -> Operation:
    return replace(call, query=tuple(param for param in call.query if param.name not in names))


def _with_flag(call: Operation, flag: str, name: str, doc: str) -> Operation:
    fixed = (*call.fixed_query, (flag, "true"))
    return replace(_without(call, flag), name=name, doc=doc, fixed_query=fixed)
