//! The OpenAPI description of `/v1/` and `/metrics`, which consists of the descriptions of their routes.
//!
//! Source of the format: the OpenAPI specification, version 3.1.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::routing::{MethodRouter, get};
use axum::{Json, Router, middleware};
use schemars::generate::{Contract, SchemaSettings};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::Reply;
use super::parameters::refuse_ignored;
use super::server::render;

pub(super) const PATH: &str = "/v1/openapi.json";

/// The JSON pointer to the schemas in the OpenAPI document.
const SCHEMAS: &str = "/components/schemas";

const TOKEN: &str = "A secret from `token_file`. All tokens can read. Realservers need the role `maintain` or `operate`, and nodes and VIPs \
                     need `operate`. A missing or wrong token gets status 401, and a token without the right gets 403.";

type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

struct Operation {
    method: &'static str,
    path: &'static str,
    summary: &'static str,
    query: SchemaOf,
    /// The description of the request body in the OpenAPI document, if the operation takes one.
    body: Option<&'static str>,
    answer: SchemaOf,
    needs_token: bool,
}

/// A router that also collects the OpenAPI descriptions of its routes.
pub(super) struct ApiRouter<S = ()> {
    router: Router<S>,
    operations: Vec<Operation>,
}

/// Wraps routes that are left out of the OpenAPI document.
impl<S> From<Router<S>> for ApiRouter<S> {
    fn from(router: Router<S>) -> Self {
        Self { router, operations: Vec::new() }
    }
}

impl<S: Clone + Send + Sync + 'static> ApiRouter<S> {
    pub(super) fn new() -> Self {
        Router::new().into()
    }

    /// Adds a GET route with the query parameters `Q` and the response `A`, which is text if it is a string, and JSON otherwise.
    pub(super) fn get<Q: JsonSchema, A: JsonSchema>(
        self,
        path: &'static str,
        summary: &'static str,
        handler: MethodRouter<S>,
    ) -> Self {
        self.route::<Q, A>("get", path, summary, None, handler)
    }

    /// Adds a POST route with the query parameters `Q` and the response `A`.
    pub(super) fn post<Q: JsonSchema, A: JsonSchema>(
        self,
        path: &'static str,
        summary: &'static str,
        handler: MethodRouter<S>,
    ) -> Self {
        let query: SchemaOf = Q::json_schema;
        let guard = middleware::from_fn_with_state(query, refuse_ignored);
        self.route::<Q, A>("post", path, summary, None, handler.route_layer(guard))
    }

    /// Adds a POST route whose request has a text body.
    pub(super) fn post_text<Q: JsonSchema, A: JsonSchema>(
        self,
        path: &'static str,
        summary: &'static str,
        body: &'static str,
        handler: MethodRouter<S>,
    ) -> Self {
        self.route::<Q, A>("post", path, summary, Some(body), handler)
    }

    fn route<Q: JsonSchema, A: JsonSchema>(
        mut self,
        method: &'static str,
        path: &'static str,
        summary: &'static str,
        body: Option<&'static str>,
        handler: MethodRouter<S>,
    ) -> Self {
        let query: SchemaOf = Q::json_schema;
        let answer: SchemaOf = SchemaGenerator::subschema_for::<A>;
        self.operations.push(Operation { method, path, summary, query, body, answer, needs_token: false });
        Self { router: self.router.route(path, handler), ..self }
    }

    pub(super) fn merge(mut self, other: impl Into<Self>) -> Self {
        let other = other.into();
        self.operations.extend(other.operations);
        Self { router: self.router.merge(other.router), ..self }
    }

    pub(super) fn with_state(self, state: S) -> ApiRouter {
        ApiRouter { router: self.router.with_state(state), operations: self.operations }
    }
}

impl ApiRouter {
    /// Says in the OpenAPI document that these routes need a token.
    pub(super) fn described_with_token(mut self) -> Self {
        for operation in &mut self.operations {
            operation.needs_token = true;
        }
        self
    }

    #[cfg(test)]
    pub(super) fn description(&self) -> Value {
        description(&self.operations)
    }

    /// Finishes the router by adding the route that serves the OpenAPI document.
    pub(super) fn into_router(self) -> Router {
        let operations: Arc<[Operation]> = self.operations.into();
        let handler = async || render(move || Json(description(&operations))).await;
        self.router.route(PATH, get(handler))
    }
}

impl Operation {
    /// The Operation Object of OpenAPI. `reply` is the schema of a generic failure.
    fn describe(&self, query: &Schema, answer: &Schema, reply: &Value) -> Value {
        let mut fields = Map::new();
        fields.insert("summary".to_owned(), self.summary.into());
        fields.insert("parameters".to_owned(), parameters(query));
        if self.needs_token {
            fields.insert("security".to_owned(), json!([{ "token": [] }]));
        }
        if let Some(description) = self.body {
            let body = json!({
                "description": description,
                "required": true,
                "content": { "text/plain": { "schema": { "type": "string" } } },
            });
            fields.insert("requestBody".to_owned(), body);
        }
        fields.insert("responses".to_owned(), self.responses(answer, reply));
        fields.into()
    }

    fn responses(&self, answer: &Schema, reply: &Value) -> Value {
        let is_text = answer.get("type").is_some_and(|kind| kind == "string");
        let media_type = if is_text { "text/plain" } else { "application/json" };
        // Some POST commands report a failure in their own response schema instead of the generic one.
        let failure = if self.method == "get" { reply.clone() } else { json!({ "anyOf": [reply, answer] }) };
        json!({
            "200": { "description": "The answer.", "content": { media_type: { "schema": answer } } },
            "default": {
                "description": "The request failed, for the reason in the answer.",
                "content": {
                    "application/json": { "schema": failure },
                    "text/plain": { "schema": { "type": "string" } },
                },
            },
        })
    }
}

/// The schemas of queries, which are deserialized, are inlined. Those of answers refer to [`SCHEMAS`].
fn generator(contract: Contract) -> SchemaGenerator {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = SCHEMAS.into();
    settings.meta_schema = None;
    settings.inline_subschemas = contract == Contract::Deserialize;
    settings.contract = contract;
    settings.into_generator()
}

fn description(operations: &[Operation]) -> Value {
    let mut queries = generator(Contract::Deserialize);
    let mut answers = generator(Contract::Serialize);
    let reply = json!(answers.subschema_for::<Reply>());

    let mut paths: BTreeMap<&str, BTreeMap<&str, Value>> = BTreeMap::new();
    for operation in operations {
        let answer = (operation.answer)(&mut answers);
        let query = (operation.query)(&mut queries);
        let methods = paths.entry(operation.path).or_default();
        methods.insert(operation.method, operation.describe(&query, &answer, &reply));
    }

    json!({
        "openapi": "3.1.0",
        "info": { "title": "lvsd", "version": env!("CARGO_PKG_VERSION") },
        "paths": paths,
        "components": {
            "schemas": answers.take_definitions(true),
            "securitySchemes": {
                "password": { "type": "http", "scheme": "basic" },
                "token": { "type": "http", "scheme": "bearer", "description": TOKEN },
            },
        },
        // Authentication is optional, since a status page may be configured without a password.
        "security": [{}, { "password": [] }, { "token": [] }],
    })
}

/// Converts the fields of a query struct to OpenAPI parameters.
fn parameters(query: &Schema) -> Value {
    let required = query.get("required").and_then(Value::as_array);
    let properties = query.get("properties").and_then(Value::as_object);
    let parameter = |(name, schema): (&String, &Value)| {
        let is_required = required.is_some_and(|required| required.iter().any(|field| field == name));
        json!({ "name": name, "in": "query", "required": is_required, "schema": schema })
    };
    properties.into_iter().flatten().map(parameter).collect()
}
