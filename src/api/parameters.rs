//! Refuses parameters that an action would ignore. A missing parameter selects another action: without `override`, a realserver is enabled,
//! and without `dry_run`, the action happens.

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use futures_util::StreamExt as _;
use schemars::{Schema, SchemaGenerator};
use serde_json::Value;

use super::{Failure, failure};
use crate::config::text;

/// How much of a body is examined. The parameters of an action take some hundred bytes.
const MAX_EXAMINED: usize = 256 * 1024;

/// Guards an action without a body, whose query has the given schema.
pub(super) async fn refuse_ignored(
    State(query_schema): State<fn(&mut SchemaGenerator) -> Schema>,
    request: Request,
    next: Next,
) -> Result<Response, Failure> {
    let schema = query_schema(&mut SchemaGenerator::default());
    let parameters = schema.get("properties").and_then(Value::as_object);
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    let refusal = |why: String| failure(StatusCode::BAD_REQUEST, format!("{why}; nothing was changed"));

    let body = read_start(body).await.map_err(|error| refusal(format!("cannot read the body: {error}")))?;
    let mut names = field_names(&text::decode(&body));
    // An action with parameters refuses all unknown names in its query. The other actions have always accepted any query.
    if parameters.is_none() {
        let query = form_fields(head.uri.query().unwrap_or_default());
        names.extend(query.into_iter().filter(|(_, value)| value != "false").map(|(name, _)| name));
    }

    for name in names {
        let name = canonical(&name);
        if parameters.is_some_and(|parameters| parameters.contains_key(&name)) {
            return Err(refusal(format!(
                "`{name}` is in the body, but parameters belong in the URL, as in {path}?{name}=VALUE; with `curl -d`, add `-G -X POST`"
            )));
        }
        if let Some(remedy) = remedy_for_absent(path, &name) {
            return Err(refusal(format!("{path} has no parameter `{name}`: {remedy}")));
        }
    }
    Ok(next.run(Request::from_parts(head, Body::empty())).await)
}

fn canonical(name: &str) -> String {
    let name = name.to_ascii_lowercase().replace('-', "_");
    match &*name {
        "dryrun" => "dry_run".to_owned(),
        // The schema lacks deprecated names.
        "said" => "override".to_owned(),
        _ => name,
    }
}

/// Advice for a caller who tries to limit an action with a parameter that the action does not have.
fn remedy_for_absent(path: &str, name: &str) -> Option<&'static str> {
    match (path, name) {
        (_, "dry_run") => Some("send the request only if the action shall happen"),
        ("/v1/release", "node") => Some("send the request to the daemon of that node"),
        ("/v1/release", "vip" | "vips") => {
            Some("it removes all services; /v1/vip/release ends the move of a VIP")
        }
        ("/v1/confirm", "version") => Some("it confirms the current version, which /v1/history names"),
        _ => None,
    }
}

async fn read_start(body: Body) -> Result<Vec<u8>, axum::Error> {
    let mut chunks = body.into_data_stream();
    let mut start = Vec::new();
    while start.len() < MAX_EXAMINED
        && let Some(chunk) = chunks.next().await
    {
        start.extend_from_slice(&chunk?);
    }
    Ok(start)
}

/// The names in a JSON object or a form. `Content-Type` does not tell the format, since `curl -d` calls every body a form.
fn field_names(body: &str) -> Vec<String> {
    if let Ok(Value::Object(object)) = serde_json::from_str(body) {
        return object.keys().cloned().collect();
    }
    if body.starts_with("--") {
        // A multipart form begins with its boundary.
        let parts = body.split("form-data; name=").skip(1);
        let names = parts.filter_map(|part| part.trim_start_matches('"').split(['"', ';', '\r']).next());
        return names.map(str::to_owned).collect();
    }
    if body.trim_start().starts_with('{') {
        // A shell has removed the quotes, or the text has single quotes.
        let names = body.split(['{', ',']).filter_map(|field| field.split_once(':')).map(|(name, _)| name);
        return names.map(|name| name.trim().trim_matches(['"', '\'']).to_owned()).collect();
    }
    // A line can also be YAML, as in `dry_run: true`.
    let names = body.lines().flat_map(form_fields).map(|(name, _)| name);
    names.filter_map(|name| Some(name.split(": ").next()?.trim().to_owned())).collect()
}

fn form_fields(text: &str) -> Vec<(String, String)> {
    serde_urlencoded::from_str(text).unwrap_or_default()
}
