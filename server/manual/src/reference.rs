//! Renders the OpenAPI document as the API reference: one HTML page without scripts or external resources.

use std::fmt::Write as _;
use std::sync::OnceLock;

use serde_json::{Map, Value};

use crate::html::{self, escaped};

pub struct Rendered {
    pub page: String,
    /// A list of links to the operations, with the same anchors as in the page.
    pub index: String,
}

pub fn rendered() -> &'static Rendered {
    static RENDERED: OnceLock<Rendered> = OnceLock::new();
    RENDERED.get_or_init(|| {
        ReferencePage { document: serde_json::from_str(crate::OPENAPI).unwrap_or_default() }.html()
    })
}

struct ReferencePage {
    document: Value,
}

impl ReferencePage {
    fn html(&self) -> Rendered {
        let mut index = String::from("<h2>API reference</h2>");
        let mut nav = String::new();
        let mut main = String::new();

        let info = &self.document["info"];
        let _ = write!(main, "<h1>{}</h1>", escaped(text(&info["title"])));
        main.push_str(&paragraphs(&info["description"]));
        main.push_str(
            "<p>This page is generated from <a href=\"/openapi.json\">/openapi.json</a>. In the examples, \
            <code>$C</code> is the address of a node, such as <code>http://127.0.0.1:7070</code>.</p>",
        );

        for tag in self.document["tags"].as_array().into_iter().flatten() {
            let name = text(&tag["name"]);
            let _ = write!(nav, "<b>{}</b>", escaped(name));
            let _ = write!(main, "<h2>{}</h2><p>{}</p>", escaped(name), prose(text(&tag["description"])));
            let _ = write!(index, "<h3>{}</h3><ul>", escaped(name));
            for (path, methods) in self.document["paths"].as_object().into_iter().flatten() {
                for method in ["get", "head", "put", "post", "delete"]
                    .into_iter()
                    .filter(|it| methods[it]["tags"][0] == name)
                {
                    self.operation(method, path, &mut nav, &mut main);
                    let id = text(&methods[method]["operationId"]);
                    let summary = prose(text(&methods[method]["summary"]));
                    let link = format!(
                        "<a href=\"/docs/reference/openapi#{id}\">{} {}</a>",
                        method.to_uppercase(),
                        escaped(path)
                    );
                    let _ = write!(index, "<li id=\"{id}\">{link}: {summary}</li>");
                }
            }
            index.push_str("</ul>");
        }

        nav.push_str("<b>Types</b>");
        main.push_str("<h2>Types</h2>");
        for (name, schema) in self.document["components"]["schemas"].as_object().into_iter().flatten() {
            let _ = write!(nav, "<a href=\"#{name}\">{name}</a>");
            let _ = write!(main, "<h3 id=\"{name}\"><a href=\"#{name}\">{name}</a></h3>");
            render_schema(schema, &mut main);
        }
        Rendered { page: html::document("Coracle", &(crate::contents().to_owned() + &nav), &main), index }
    }

    fn operation(&self, method: &str, path: &str, nav: &mut String, out: &mut String) {
        let operation = &self.document["paths"][path][method];
        let id = text(&operation["operationId"]);
        let _ = write!(nav, "<a href=\"#{id}\">{id}</a>");
        let _ = write!(
            out,
            "<h3 id=\"{id}\"><a href=\"#{id}\"><span class=\"method {method}\">{}</span> {}</a></h3><p>{} {}</p>",
            method.to_uppercase(),
            escaped(path),
            prose(text(&operation["summary"])),
            prose(text(&operation["description"])),
        );

        let params: Vec<&Value> =
            list(&operation["parameters"]).iter().map(|param| self.resolved(param)).collect();
        let _ = write!(out, "<pre><code>{}</code></pre>", escaped(&curl(method, path, operation, &params)));
        parameters(&params, out);
        request_body(&operation["requestBody"], out);
        self.responses(&operation["responses"], out);
    }

    /// Writes the table of successful responses, followed by the error codes.
    fn responses(&self, responses: &Value, out: &mut String) {
        out.push_str("<h4>Responses</h4><table>");
        let mut problems = String::new();
        for (status, response) in object(responses) {
            let response = self.resolved(response);
            for (kind, content) in object(&response["content"]) {
                if kind == "application/problem+json" {
                    for code in list(&content["x-problem-codes"]) {
                        let code = text(code);
                        let _ = write!(
                            problems,
                            "<a href=\"/problems/{code}\"><code>{status} {code}</code></a> "
                        );
                    }
                    continue;
                }

                let what = type_summary(&content["schema"]);
                let when = text(&content["x-with"]);
                let when = if when.is_empty() {
                    String::new()
                } else {
                    format!(" with <code>{}</code>", escaped(when))
                };
                let _ = write!(out, "<tr><td>{status}{when}<td><code>{}</code><td>{what}", escaped(kind));
            }
            if object(&response["content"]).next().is_none() {
                let _ = write!(out, "<tr><td>{status}<td><td>{}", prose(text(&response["description"])));
            }
        }
        let _ = write!(out, "</table><details><summary>Errors</summary><p>{problems}</p></details>");
    }

    /// Resolves a `$ref`, or returns the value itself if it is not one.
    fn resolved<'a>(&'a self, value: &'a Value) -> &'a Value {
        let target = value["$ref"].as_str().and_then(|to| self.document.pointer(to.strip_prefix('#')?));
        target.unwrap_or(value)
    }
}

/// Builds an example request that can be pasted into a shell.
fn curl(method: &str, path: &str, operation: &Value, params: &[&Value]) -> String {
    let mut path = path.to_owned();
    let mut query = Vec::new();
    for param in params {
        let name = text(&param["name"]);
        let example = example(param);
        match text(&param["in"]) {
            "path" => path = path.replace(&format!("{{{name}}}"), &example),
            "query" if param["required"] == true => query.push(format!("{name}={example}")),
            _ => {}
        }
    }
    query.extend(operation["x-needs"].as_str().map(str::to_owned));
    let query = if query.is_empty() { String::new() } else { format!("?{}", query.join("&")) };

    let method = match method {
        "get" => String::new(),
        "head" => " -I".to_owned(),
        other => format!(" -X {}", other.to_uppercase()),
    };
    let body = object(&operation["requestBody"]["content"]).next().map(
        |(kind, content)| match &content["example"] {
            Value::Null if kind == "*/*" => " -d hello".to_owned(),
            Value::Null => String::new(),
            Value::String(text) => format!(" -d '{text}'"),
            other => format!(" -d '{other}'"),
        },
    );
    format!("curl{method} \"$C{path}{query}\"{}", body.unwrap_or_default())
}

fn example(param: &Value) -> String {
    match &param["example"] {
        Value::String(text) => text.clone(),
        Value::Array(items) => items.first().map_or_default(|item| text(item).to_owned()),
        other => other.to_string(),
    }
}

fn parameters(params: &[&Value], out: &mut String) {
    if params.is_empty() {
        return;
    }

    out.push_str("<h4>Parameters</h4><table>");
    // A header is shown in the row of its equivalent query parameter.
    let twin = |name: &str| {
        let same = format!("The same as `{name}`.");
        params.iter().find(|param| param["in"] == "header" && param["description"] == same.as_str())
    };
    for param in params.iter().filter(|param| param["in"] != "header" || param.get("x-prefix").is_some()) {
        let name = text(&param["name"]);
        let place = if param["in"] == "path" { " <small>path</small>" } else { "" };
        let must =
            if param["required"] == true && place.is_empty() { " <small>required</small>" } else { "" };
        let _ = write!(out, "<tr><td><code>{}</code>{place}{must}", escaped(name));
        let _ =
            write!(out, "<td>{}<td>{}", type_summary(&param["schema"]), prose(text(&param["description"])));

        if let Some(with) = param["x-with"].as_str() {
            let _ = write!(out, " <small>With <code>{}</code>.</small>", escaped(with));
        }
        if let Some(header) = twin(name) {
            let header_line = format!("{}: {}", text(&header["name"]), example(header));
            let _ = write!(out, " <small>As a header: <code>{}</code></small>", escaped(&header_line));
        }
    }
    out.push_str("</table>");
}

fn request_body(body: &Value, out: &mut String) {
    // Any further content type is there for code generators.
    if let Some((kind, content)) = object(&body["content"]).next() {
        let must = if body["required"] == true { ", required" } else { "" };
        let _ = write!(out, "<h4>Body</h4><p><code>{}</code>{must} ", escaped(kind));
        if content["schema"].as_object().is_some_and(|schema| !schema.is_empty()) {
            let _ = write!(out, "{}", type_summary(&content["schema"]));
        }
        let _ = write!(out, " {}</p>", prose(text(&body["description"])));
    }
}

/// Summarizes a schema's type in a few words, with links to named types.
fn type_summary(schema: &Value) -> String {
    if let Some(name) = schema["$ref"].as_str().and_then(|to| to.rsplit('/').next()) {
        return format!("<a href=\"#{name}\">{name}</a>");
    }
    if let Some(value) = schema.get("const") {
        return format!("<code>{}</code>", escaped(value.as_str().unwrap_or(&value.to_string())));
    }

    let all = |schemas: &Value, between: &str| {
        list(schemas).iter().map(type_summary).collect::<Vec<_>>().join(between)
    };
    for word in ["anyOf", "oneOf"] {
        if schema.get(word).is_some() {
            return all(&schema[word], " or ");
        }
    }
    if let Some(words) = schema["enum"].as_array().or(schema["x-extensible-enum"].as_array()) {
        let words = words.iter().map(|word| format!("<code>{}</code>", escaped(text(word))));
        return words.collect::<Vec<_>>().join(" ");
    }

    match &schema["type"] {
        Value::Array(kinds) => kinds.iter().map(text).collect::<Vec<_>>().join(" or "),
        Value::String(kind) if kind == "array" => format!("list of {}", type_summary(&schema["items"])),
        Value::String(kind) if kind == "integer" => {
            let bound = |word: &str| schema.get(word).map(Value::to_string);
            match (bound("minimum"), bound("maximum")) {
                (Some(min), Some(max)) => format!("{min} to {max}"),
                (Some(min), None) if min != "0" => format!("integer from {min}"),
                _ => "integer".to_owned(),
            }
        }
        Value::String(kind) if kind == "string" => match schema["pattern"].as_str() {
            Some(pattern) if pattern == coracle_api::schema::DURATION => {
                "<a href=\"#Duration\">Duration</a>".to_owned()
            }
            Some(pattern) if pattern == coracle_api::schema::SESSION => {
                "<a href=\"#SessionId\">SessionId</a>".to_owned()
            }
            _ => "text".to_owned(),
        },
        Value::String(kind)
            if kind == "object" && schema.get("additionalProperties").is_some_and(Value::is_object) =>
        {
            format!("map to {}", type_summary(&schema["additionalProperties"]))
        }
        Value::String(kind) => kind.clone(),
        _ => "anything".to_owned(),
    }
}

/// Renders a named schema in full.
fn render_schema(schema: &Value, out: &mut String) {
    out.push_str(&paragraphs(&schema["description"]));
    if let Some(members) = schema["properties"].as_object() {
        render_fields(members, &schema["required"], out);
    } else if let Some(choices) = schema.get("oneOf").or_else(|| schema.get("anyOf")) {
        for choice in list(choices) {
            if choice.get("properties").is_some() {
                render_schema(choice, out);
            } else {
                let _ =
                    write!(out, "<p>{} {}</p>", type_summary(choice), prose(text(&choice["description"])));
            }
        }
    } else {
        let _ = write!(out, "<p>{}</p>", type_summary(schema));
        if let Some(pattern) = schema["pattern"].as_str() {
            let _ = write!(out, "<p><small><code>{}</code></small></p>", escaped(pattern));
        }
    }
}

fn render_fields(members: &Map<String, Value>, required: &Value, out: &mut String) {
    out.push_str("<table>");
    for (name, member) in members {
        let optional =
            if list(required).iter().any(|r| r == name.as_str()) { "" } else { " <small>optional</small>" };
        let _ = write!(out, "<tr><td><code>{}</code>{optional}<td>{}", escaped(name), type_summary(member));
        let _ = write!(out, "<td>{}", prose(text(&member["description"])).replace("\n\n", "<br>"));
    }
    out.push_str("</table>");
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or_default(Vec::as_slice)
}

fn object(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Renders a description whose paragraphs are separated by empty lines.
fn paragraphs(description: &Value) -> String {
    format!("<p>{}</p>", prose(text(description)).replace("\n\n", "</p><p>"))
}

/// Escapes text and turns backtick spans into `<code>` elements.
fn prose(text: &str) -> String {
    let mut out = String::new();
    for (i, part) in text.split('`').enumerate() {
        let part = escaped(part);
        if i % 2 == 1 {
            let _ = write!(out, "<code>{part}</code>");
        } else {
            out.push_str(&part);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_has_no_external_resources_or_links() {
        for foreign in
            ["<script", "<link", "<img", "<iframe", "src=", "url(", "@import", "href=\"http", "href=\"//"]
        {
            assert!(!rendered().page.contains(foreign), "{foreign}");
        }
    }

    #[test]
    fn page_has_every_operation_and_no_broken_anchor() {
        let document: Value = serde_json::from_str(crate::OPENAPI).unwrap();
        for operation in object(&document["paths"]).flat_map(|(_, methods)| object(methods)).map(|(_, it)| it)
        {
            let id = text(&operation["operationId"]);
            assert!(rendered().page.contains(&format!("<h3 id=\"{id}\">")), "{id}");
        }
        for link in rendered().page.split("href=\"#").skip(1).filter_map(|rest| rest.split('"').next()) {
            assert!(rendered().page.contains(&format!("id=\"{link}\"")), "{link}");
        }
        assert!(rendered().page.contains("curl -X POST &quot;$C/v1/locks/x/acquire?ttl=1m&quot;"));
    }
}
