"""Tells Schemathesis what OpenAPI cannot express: which parameters go together, and which responses never end."""

import re

import schemathesis

# Streams never end. Separate tests read them frame by frame.
STREAMS = ("watch=true", "hold=true")


def streams(parameter):
    """Whether a parameter requests a stream or applies only to one. `Prefer` could request a long wait."""
    name = parameter["name"]
    return f"{name}=true" in STREAMS or parameter.get("x-with") in STREAMS or name in ("Prefer", "Last-Event-ID")


def without_streams(parameter):
    """Returns the parameter without the values that request a stream."""
    if parameter["name"] != "format":
        return parameter
    words = [word for word in parameter["schema"]["enum"] if word not in ("ndjson", "sse")]
    return {**parameter, "schema": {"enum": words}, "example": words[0]} if words else None


def widen_unsigned(schema):
    """The document says `int64` for the sake of generators, but the server accepts any unsigned 64-bit number."""
    if isinstance(schema, dict):
        if schema.get("format") == "int64" and schema.get("minimum", -1) >= 0:
            schema["format"] = "uint64"
            schema.setdefault("maximum", 2**64 - 1)
        schema = list(schema.values())
    if isinstance(schema, list):
        for part in schema:
            widen_unsigned(part)


@schemathesis.hook
def before_load_schema(context, raw_schema):
    widen_unsigned(raw_schema)
    shared = raw_schema["components"]["parameters"]
    for operations in raw_schema["paths"].values():
        for operation in operations.values():
            parameters = [
                shared[parameter["$ref"].rsplit("/", 1)[1]] if "$ref" in parameter else parameter
                for parameter in operation["parameters"]
            ]
            parameters = [without_streams(parameter) for parameter in parameters if not streams(parameter)]
            operation["parameters"] = [parameter for parameter in parameters if parameter]


def pair(text):
    """A parameter that another one needs, such as `consistency=stale`."""
    name, _, value = text.partition("=")
    return name, value


@schemathesis.hook
def map_query(context, query):
    query = dict(query or {})
    for parameter in context.operation.query:
        needed = parameter.definition.get("x-with")
        if needed and parameter.name in query:
            query.setdefault(*pair(needed))
    # One of several parameters is required, so add one if none is present.
    needed = context.operation.definition.raw.get("x-needs")
    if needed and "session" not in query and "key" not in query:
        query.setdefault(*pair(needed))
    # Shorten long waits, but leave malformed values unchanged.
    duration = context.operation.schema.raw_schema["components"]["parameters"]["query.wait"]["schema"]["pattern"]
    if re.fullmatch(duration, str(query.get("wait"))):
        query["wait"] = "50ms"
    revision = str(query.get("min_revision"))
    if re.fullmatch("[0-9]+", revision) and int(revision) < 2**64:
        query["min_revision"] = 0
    return query


@schemathesis.hook
def map_headers(context, headers):
    return {name: value for name, value in (headers or {}).items() if name.lower() != "accept"}


@schemathesis.check
def no_server_error_but_the_answer(ctx, response, case):
    """A healthy single node never returns 5xx, except to report that there is no instance to pick."""
    if response.status_code >= 500:
        code = response.json().get("code") if case.method.upper() != "HEAD" else None
        assert code == "no_healthy_instance", f"{response.status_code} {response.text}"
