//! Generates `docs/reference/rest-routes.md` and `docs/reference/submission-fields.md` from the
//! OpenAPI description and the schema of gRPC submission.

use convoy_base::testing::reference::{Page, check, code, text};
use convoy_base::testing::repository_path;
use serde_json::Value;

const SUBMISSION_PROTO: &str = "proto/convoy/submission.proto";
const FIELD_COLUMNS: [&str; 3] = ["Field", "Type", "Meaning"];

fn openapi() -> Value {
    serde_json::to_value(crate::description()).unwrap()
}

/// The request, the summary and the scopes of an operation.
fn route(method: &str, path: &str, operation: &Value) -> [String; 3] {
    let description = operation["description"].as_str().unwrap();
    let (_, scopes) = description.rsplit_once("Needs the scope ").unwrap();
    [
        code(&format!("{} {}", method.to_uppercase(), path.trim_start_matches("/api/v1"))),
        text(operation["summary"].as_str().unwrap()),
        text(scopes.trim_end_matches('.')),
    ]
}

/// The name and the meaning of each query parameter of an operation.
fn query_parameters(operation: &Value) -> Vec<[String; 2]> {
    let mut rows = Vec::new();
    for parameter in operation["parameters"].as_array().into_iter().flatten() {
        if parameter["in"] == "query" {
            let meaning = parameter["description"].as_str().unwrap_or_default();
            rows.push([code(parameter["name"].as_str().unwrap()), text(meaning)]);
        }
    }
    rows
}

#[test]
fn rest_routes_reference_is_current() {
    let openapi = openapi();
    let (mut rows, mut queries) = (Vec::new(), Vec::new());
    for (path, item) in openapi["paths"].as_object().unwrap() {
        for method in ["get", "post", "put", "patch", "delete"] {
            // An operation with servers of its own is not served on the REST API's port.
            if let Some(operation) = item.get(method).filter(|it| it.get("servers").is_none()) {
                let row = route(method, path, operation);
                queries.push((row[0].clone(), query_parameters(operation)));
                rows.push(row);
            }
        }
    }
    let mut page = Page::new(
        "REST routes",
        "This page lists the routes of the [REST API](rest-api.md), below `/api/v1`, and the \
         [scope](credentials.md#api-keys) that an API key needs for each.",
        "[openapi.json](openapi.json), which also has the fields of requests and responses",
    );
    page.table(["Request", "Purpose", "Scope"], rows);
    page.heading(2, "Query parameters");
    for (request, parameters) in queries {
        if !parameters.is_empty() {
            page.heading(3, &request);
            page.table(["Parameter", "Meaning"], parameters);
        }
    }
    check("rest-routes.md", page.markdown());
}

/// A schema, followed by the schemas that it refers to or offers as alternatives.
fn forms<'a>(schemas: &'a Value, schema: &'a Value) -> Vec<&'a Value> {
    let mut found = vec![schema];
    if let Some(reference) = schema["$ref"].as_str() {
        let name = reference.trim_start_matches("#/components/schemas/");
        found.extend(forms(schemas, &schemas[name]));
    }
    for alternative in schema["oneOf"].as_array().into_iter().flatten() {
        found.extend(forms(schemas, alternative));
    }
    found
}

/// The JSON types that a schema allows, other than `null`.
fn json_types(schemas: &Value, schema: &Value) -> String {
    let mut names = Vec::new();
    for form in forms(schemas, schema) {
        if let Some(items) = form.get("items") {
            names.push(format!("array of {}s", json_types(schemas, items)));
        } else if let Some(several) = form["type"].as_array() {
            names.extend(several.iter().filter_map(Value::as_str).map(str::to_owned));
        } else {
            names.extend(form["type"].as_str().map(str::to_owned));
        }
    }
    names.retain(|name| name != "null");
    names.join(" or ")
}

/// A row for each field in or below the schema of the value at `path`.
fn json_fields(schemas: &Value, schema: &Value, path: &str) -> Vec<[String; 3]> {
    let mut rows = Vec::new();
    for form in forms(schemas, schema) {
        if let Some(items) = form.get("items") {
            rows.extend(json_fields(schemas, items, &format!("{path}[]")));
        }
        for (name, field) in form["properties"].as_object().into_iter().flatten() {
            let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
            let mut kind = json_types(schemas, field);
            if form["required"].as_array().into_iter().flatten().any(|it| it == name.as_str()) {
                kind.push_str(", required");
            }
            let meaning =
                forms(schemas, field).into_iter().find_map(|it| it["description"].as_str());
            rows.push([code(&path), kind, text(meaning.unwrap_or_default())]);
            rows.extend(json_fields(schemas, field, &path));
        }
    }
    rows
}

/// A row for each field in the text of a protobuf message, which must have no nested declarations.
fn proto_fields(body: &str) -> Vec<[String; 3]> {
    let mut rows = Vec::new();
    let mut comment = String::new();
    for line in body.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if let Some(words) = line.strip_prefix("//") {
            comment.push_str(words);
        } else {
            let (declaration, _number) = line.split_once(" = ").expect("the line is a field");
            let (kind, name) = declaration.rsplit_once(' ').expect("a field has a type");
            rows.push([code(name), code(kind), text(&comment)]);
            comment.clear();
        }
    }
    rows
}

#[test]
fn submission_fields_reference_is_current() {
    let mut page = Page::new(
        "Submission fields",
        "This page lists the fields of the [submission API](http-api.md) and of \
         [gRPC submission](grpc-submission.md).",
        &format!("[openapi.json](openapi.json) and `{SUBMISSION_PROTO}`"),
    );
    let openapi = openapi();
    let schemas = &openapi["components"]["schemas"];
    for (title, name) in [
        ("JSON request", "Transmission"),
        ("JSON response", "TransmissionAccepted"),
        ("JSON error response", "TransmissionErrors"),
    ] {
        let rows = json_fields(schemas, &schemas[name], "");
        assert!(!rows.is_empty(), "there is no schema {name}");
        page.heading(2, title);
        page.table(FIELD_COLUMNS, rows);
    }
    let proto = std::fs::read_to_string(repository_path(SUBMISSION_PROTO)).unwrap();
    for message in proto.split("\nmessage ").skip(1) {
        let (name, rest) = message.split_once(" {").unwrap();
        let (body, _) = rest.split_once("\n}").unwrap();
        page.heading(2, &format!("gRPC {}", code(name)));
        page.table(FIELD_COLUMNS, proto_fields(body));
    }
    check("submission-fields.md", page.markdown());
}
