"""Generates the Java client's response types, request bodies, error codes and plain calls."""

import html
import re
import textwrap
from collections.abc import Iterable

from .model import NOTICE, Api, Field, Operation, Param, Struct, Type, camel

FOLDER = "clients/java/src/main/java/coracle/client/generated"
WIDTH = 120

# Java's keywords, and the methods of Object that an accessor or setter may not hide.
RESERVED = {"if", "else", "return", "default", "class", "new", "final", "wait", "notify"}
RENAMED = {"if": "when", "else": "otherwise", "return": "returning", "wait": "waitFor"}

# For each scalar kind: the type, the boxed type, and the reader in Fields.
SCALARS = {
    "string": ("String", "String", "STRING"),
    "secret": ("String", "String", "STRING"),
    "int": ("long", "Long", "LONG"),
    "float": ("double", "Double", "DOUBLE"),
    "bool": ("boolean", "Boolean", "BOOLEAN"),
    "duration": ("Duration", "Duration", "DURATION"),
    "instant": ("Instant", "Instant", "INSTANT"),
    "bytes": ("byte[]", "byte[]", "BYTES"),
    "json": ("Object", "Object", "ANY"),
    "value": ("Value", "Value", ""),
}

IMPORTS = (
    "com.fasterxml.jackson.annotation.JsonProperty",
    "coracle.client.JsonResponse",
    "coracle.client.Value",
    "coracle.client.internal.Context",
    "coracle.client.internal.concurrent.Blocking",
    "coracle.client.internal.json.Fields",
    "coracle.client.internal.json.RequestBody",
    "coracle.client.internal.json.Text",
    "coracle.client.internal.json.Trees",
    "coracle.client.internal.transport.Call",
    "java.time.Duration",
    "java.time.Instant",
    "java.util.LinkedHashMap",
    "java.util.List",
    "java.util.Map",
    "java.util.Optional",
    "java.util.concurrent.CompletableFuture",
    "org.jspecify.annotations.Nullable",
)


def identifier(name: str) -> str:
    if name in RESERVED:
        return RENAMED.get(name, name + "Value")
    # The client has already decoded the base64.
    return camel(name.replace("_base64", "_bytes"))


def request_name(name: str) -> str:
    return name.removesuffix("Request")


def java_type(type_: Type, *, sent: bool, boxed: bool = False) -> str:
    if type_.kind == "struct":
        return f"Requests.{request_name(type_.name)}" if sent else f"Model.{type_.name}"
    if type_.kind in ("list", "map"):
        element = java_type(type_.element, sent=sent, boxed=True)
        return f"List<{element}>" if type_.kind == "list" else f"Map<String, {element}>"
    return SCALARS[type_.kind][boxed]


def prose(text: str) -> str:
    """Converts Markdown with code spans to Javadoc."""
    escaped = html.escape(" ".join(text.split()), quote=False)
    for unsafe, entity in (("*/", "*&#47;"), ("@", "&#64;"), ("\\", "&#92;")):
        escaped = escaped.replace(unsafe, entity)
    return re.sub(r"`([^`]*)`", r"<code>\1</code>", escaped)


def javadoc(*paragraphs: str) -> list[str]:
    lines = [
        line
        for text in paragraphs
        for line in textwrap.wrap(text, WIDTH - 16, break_long_words=False, break_on_hyphens=False)
    ]
    if len(lines) <= 1:
        return [f"/** {line} */" for line in lines]
    return ["/**", *(f" * {line}" for line in lines), " */"]


def indent(lines: Iterable[str]) -> list[str]:
    return [f"    {line}" if line else "" for line in lines]


def listed(head: str, items: Iterable[str], tail: str, separator: str = ", ") -> list[str]:
    """Wraps a list between its items."""
    lines = [head]
    for index, item in enumerate(items):
        lines[-1] += separator if index else ""
        if len(lines[-1]) + len(item) > WIDTH - 20:
            lines[-1:] = [lines[-1].rstrip(), " " * 8]
        lines[-1] += item
    lines[-1] += tail
    return lines


def described(item: Field | Param) -> str:
    values = ", ".join(f"`{value}`" for value in item.type.values)
    return prose(item.doc + (f" Known values: {values}." if values else ""))


def field_type(field: Field) -> str:
    """Absent lists and maps are empty, and absent booleans are false. Other fields can be null."""
    name = java_type(field.type, sent=False).replace("Model.", "")
    if not field.required and field.type.kind not in ("list", "map", "bool"):
        boxed = java_type(field.type, sent=False, boxed=True).replace("Model.", "")
        name = "byte @Nullable []" if field.type.kind == "bytes" else f"@Nullable {boxed}"
    elif field.type.kind == "value":
        name = "@Nullable Value"
    return name


def reader(type_: Type) -> str:
    if type_.kind == "struct":
        return f"Fields.struct({type_.name}::fromJson)"
    return f"Fields.{SCALARS[type_.kind][2]}"


def decoded(field: Field) -> str:
    kind = field.type.kind
    if kind == "value":
        return "in.value()"
    if kind in ("list", "map"):
        return f'in.{kind}("{field.name}", {reader(field.type.element)})'
    if kind == "bool" and not field.required:
        return f'in.flag("{field.name}")'
    method = "required" if field.required else "optional"
    return f'in.{method}("{field.name}", {reader(field.type)})'


def block(head: str, body: Iterable[str]) -> list[str]:
    return [f"{head} {{", *indent(body), "}"]


def decoder(api: Api, struct: Struct, body: list[str]) -> list[str]:
    beside = ", ".join(f'"{name}"' for name in api.beside_config(struct))
    start = "var in = new Fields(json)" + (f".withInConfig({beside});" if beside else ";")
    return block(f"public static {struct.name} fromJson(Map<?, ?> json)", [start, *body])


def encoder(struct: Struct) -> list[str]:
    def entry(field: Field) -> str:
        value = f"{identifier(field.name)}()"
        if field.type.kind == "list" and not field.required:
            value = f"Trees.unlessEmpty({value})"
        return f'"{field.name}", {value}'

    body = listed("return Trees.object(", map(entry, struct.fields), ");")
    return block("@Override public Map<String, Object> toJson()", body)


def printer(struct: Struct) -> list[str]:
    """Returns a `toString` in the format of a record's, with all fields except secrets."""
    names = [identifier(it.name) for it in struct.fields if it.type.kind != "secret"]
    parts = [f'"{name}=" + {name}()' for name in names]
    parts += ['"secret redacted"'] * (len(names) < len(struct.fields))
    body = listed(f'return "{struct.name}[" + String.join(', ['", "', *parts], ') + "]";')
    return block("@Override public String toString()", body)


def accessor(field: Field, type_: str, name: str) -> list[str]:
    """Without the annotation, an application's Jackson would write an empty object."""
    method = f"@JsonProperty public {type_} {name}() {{ return {name}; }}"
    return [*javadoc(described(field)), method]


def response_class(api: Api, struct: Struct) -> list[str]:
    """Returns a class without a public constructor, so that a new field breaks no program."""
    fields = [(field, field_type(field), identifier(field.name)) for field in struct.fields]
    assigned = (f"this.{name} = {decoded(field)};" for field, _, name in fields)
    blocks = [
        block(f"private {struct.name}(Fields in)", assigned),
        decoder(api, struct, [f"return new {struct.name}(in);"]),
        *(accessor(field, type_, name) for field, type_, name in fields),
        encoder(struct),
        printer(struct),
        block("@Override public boolean equals(@Nullable Object o)", ["return contentEquals(o);"]),
        block("@Override public int hashCode()", ["return toJson().hashCode();"]),
    ]
    members = [*(f"private final {type_} {name};" for _, type_, name in fields), *separated(blocks)]
    head = f"public static final class {struct.name} implements JsonResponse"
    return [*javadoc(prose(struct.doc)), *block(head, members)]


def setter(owner: str, item: Field | Param) -> list[str]:
    name = identifier(item.name)
    nullable = "@Nullable " if item.type.kind in ("string", "duration", "list", "map") else ""
    signature = f"public {owner} {name}({nullable}{java_type(item.type, sent=True)} {name})"
    return [f'{signature} {{ set("{item.name}", {name}); return this; }}']


def request_body(api: Api, struct: Struct) -> list[str]:
    name = request_name(struct.name)
    # Required fields have setters too: arguments such as (max, min) would be easy to swap.
    members = [f"public {name}() {{}}"]
    if struct.name.endswith("ConfigRequest") and name in api.structs:
        members += javadoc("Returns a request with all the settings of a response.")
        copy = [f"var copy = new {name}();", "shown.toJson().forEach(copy::set);", "return copy;"]
        members += block(f"public static {name} copyOf(Model.{name} shown)", copy)
    for field in struct.fields:
        members += javadoc(described(field) + (" Required." if field.required else ""))
        members += setter(name, field)
    head = f"public static final class {name} extends RequestBody {{"
    return [*javadoc(prose(struct.doc)), head, *indent(members), "}"]


def query_class(api: Api) -> list[str]:
    optional = {
        (param.name, java_type(param.type, sent=True)): param
        for operation in api.operations
        for param in operation.query
        if not param.required
    }
    members = [
        "final Map<String, @Nullable Object> parameters = new LinkedHashMap<>();",
        "",
        "public Query() {}",
        "",
        "private void set(String name, @Nullable Object value) { parameters.put(name, value); }",
        "",
        *(line for _, param in sorted(optional.items()) for line in setter("Query", param)),
    ]
    doc = "The optional parameters of an {@link Api} call. Each call lists those that it accepts."
    return [*javadoc(doc), "public final class Query {", *indent(members), "}"]


def call_expression(operation: Operation) -> list[str]:
    """Returns the parts of the expression that builds the operation's Call."""
    if operation.path == "/v1/kv/{key}":
        parts = [f'Call.forKey("{operation.method}", key)']
    else:
        path = f'"{operation.path}"'
        for param in operation.path_params:
            name = identifier(param.name)
            encoded = name if param.type.kind == "int" else f"Text.segment({name})"
            path = path.replace(f"{{{param.name}}}", f'" + {encoded} + "')
        parts = ["Call.{}({})".format(operation.method.lower(), path.removesuffix(' + ""'))]
    parts += [f'.query("{name}", "{value}")' for name, value in operation.fixed_query]
    parts += [
        f'.required("{it.name}", {identifier(it.name)})' for it in operation.query if it.required
    ]
    if any(not param.required for param in operation.query):
        parts.append(".queries(query.parameters)")
    if operation.body:
        parts.append(".value(body)" if operation.body.type.kind == "value" else ".json(body)")
    if operation.method != "GET" and not operation.idempotency_key:
        parts.append(".unkeyed()")
    if not operation.authenticated:
        parts.append(".anonymous()")
    return parts


def methods(operation: Operation, *, is_async: bool) -> list[str]:
    given = [*operation.path_params, *(param for param in operation.query if param.required)]
    arguments = {identifier(param.name): java_type(param.type, sent=True) for param in given}
    if operation.body:
        arguments["body"] = java_type(operation.body.type, sent=True)
    optional = ", ".join(param.name for param in operation.query if not param.required)
    name, model = camel(operation.name), java_type(operation.result, sent=False)
    result = f"Optional<{model}>" if operation.may_be_empty else model
    head = f"public CompletableFuture<{result}> {name}(" if is_async else f"public {result} {name}("
    declared = [f"{type_} {argument}" for argument, type_ in arguments.items()]
    passed = list(arguments)

    lines = []
    summary = f"{prose(operation.doc)} <code>{operation.method} {operation.path}</code>."
    if optional:
        lines += [] if is_async else javadoc(summary)
        forwarded = ", ".join([*passed, "new Query()"])
        lines += listed(head, declared, f") {{ return {name}({forwarded}); }}")
        declared, passed = [*declared, "Query query"], [*passed, "query"]
        summary = f"Accepts {optional}."
    if is_async:
        method = "callOptional" if operation.may_be_empty else "call"
        parts = [*call_expression(operation), f", {model}::fromJson"]
        body = listed(f"return context.{method}(", parts, ");", "")
    else:
        lines += javadoc(summary)
        body = [f"return Blocking.await(() -> async.{name}({', '.join(passed)}));"]
    return [*lines, *listed(head, declared, ") {"), *indent(body), "}"]


def api_class(api: Api) -> list[str]:
    asynchronous = [
        "private final Context context;",
        "",
        "Async(Context context) { this.context = context; }",
        *separated(methods(operation, is_async=True) for operation in api.operations),
    ]
    members = [
        "private final Async async;",
        "",
        "/** Is for the client's own use. Call {@code Coracle.api()} instead. */",
        '@SuppressWarnings("exports")',
        "public Api(Context context) { async = new Async(context); }",
        "",
        "public Async async() { return async; }",
        *separated(methods(operation, is_async=False) for operation in api.operations),
        "",
        "/** The same calls, returning futures. */",
        "public static final class Async {",
        *indent(asynchronous),
        "}",
    ]
    doc = "One plain call per endpoint, with retries and failover. It renews and releases nothing."
    return [*javadoc(doc), "public final class Api {", *indent(members), "}"]


def separated(blocks: Iterable[list[str]]) -> list[str]:
    return [line for block in blocks for line in ["", *block]]


def namespace(name: str, doc: str, members: list[str], *annotations: str) -> list[str]:
    body = [f"private {name}() {{}}", *members]
    return [*javadoc(doc), *annotations, f"public final class {name} {{", *indent(body), "}"]


def source(lines: list[str]) -> str:
    body = "\n".join(lines)
    code = re.sub(r'/\*.*?\*/|"[^"\n]*"', "", body, flags=re.DOTALL)
    used = [name for name in IMPORTS if re.search(rf"\b{name.rpartition('.')[2]}\b", code)]
    imports = "".join(f"import {name};\n" for name in used) + ("\n" if used else "")
    return f"// {NOTICE}\n\npackage coracle.client.generated;\n\n{imports}{body}\n"


def emit(api: Api) -> dict[str, str]:
    structs = api.structs.values()
    classes = {
        "Model": namespace(
            "Model",
            "The API's responses. An absent list or map is empty, and an absent boolean is false.",
            separated(response_class(api, struct) for struct in structs if struct.received),
        ),
        "Requests": namespace(
            "Requests",
            "The API's request bodies. A field that is not set has the server's default.",
            separated(request_body(api, struct) for struct in structs if struct.sent),
            '@SuppressWarnings("exports")',
        ),
        "ErrorCode": namespace(
            "ErrorCode",
            "The known error codes. A newer server may send others.",
            ["", *(f'public static final String {it.upper()} = "{it}";' for it in api.codes)],
        ),
        "Query": query_class(api),
        "Api": api_class(api),
    }
    return {f"{FOLDER}/{name}.java": source(lines) for name, lines in classes.items()}
