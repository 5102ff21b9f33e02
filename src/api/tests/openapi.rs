//! The answers of the daemon, compared with their description.

use serde_json::{Value, json};

use super::*;
use crate::api::openapi::PATH;

/// Returns the description that a server has of itself.
pub(super) async fn description(client: &reqwest::Client, server: &str) -> Value {
    let answer = client.get(format!("{server}{PATH}")).send().await.unwrap();
    assert_eq!(answer.headers()["content-type"], "application/json");
    answer.json().await.unwrap()
}

/// Panics unless the description of an operation has every part of an answer.
pub(super) fn check(description: &Value, method: &str, path: &str, answer: &[u8]) {
    let content = &description["paths"][path][method]["responses"]["200"]["content"];
    let mut schema = content["application/json"]["schema"].clone();
    assert!(schema.is_object(), "{method} {path} is not described");
    schema["components"] = description["components"].clone();
    forbid_more_properties(&mut schema);
    let answer: Value = serde_json::from_slice(answer).unwrap();
    let mut compiler = boon::Compiler::new();
    let mut schemas = boon::Schemas::new();
    compiler.add_resource("urn:lvsd:answer", schema).unwrap();
    let index = compiler.compile("urn:lvsd:answer", &mut schemas).unwrap();
    if let Err(error) = schemas.validate(&answer, index) {
        panic!("{method} {path}: {error:#}\n{answer}");
    }
}

fn forbid_more_properties(schema: &mut Value) {
    match schema {
        Value::Object(object) => {
            if object.get("properties").is_some_and(|properties| properties.as_object().is_some()) {
                object.entry("additionalProperties").or_insert(json!(false));
            }
            object.values_mut().for_each(forbid_more_properties);
        }
        Value::Array(list) => list.iter_mut().for_each(forbid_more_properties),
        _ => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_description_matches_all_answers() {
    let events = Events::default();
    events.record(Kind::Applied, "f", "w", "start");
    let (address, _end) = listen_with(rich(), &events, REMOTE).await;
    let client = client(|it| it);
    let server = format!("http://{address}");
    let description = description(&client, &server).await;
    let text = description.to_string();
    assert!(!text.contains("`None`") && !text.contains("[`"), "the description has terms of Rust: {text}");
    let paths = description["paths"].as_object().unwrap();
    assert_eq!(paths.keys().collect::<Vec<_>>(), ["/metrics", "/v1/alerts", "/v1/events", "/v1/status"]);
    for (path, operations) in paths {
        assert_eq!(operations.as_object().unwrap().keys().collect::<Vec<_>>(), ["get"], "{path}");
        let answer = client.get(format!("{server}{path}")).send().await.unwrap();
        let kind = answer.headers()["content-type"].to_str().unwrap().to_owned();
        let body = answer.bytes().await.unwrap();
        if kind == "application/json" {
            check(&description, "get", path, &body);
        } else {
            let content = &operations["get"]["responses"]["200"]["content"];
            assert!(kind.starts_with("text/plain") && content["text/plain"].is_object(), "{path}: {kind}");
        }
    }
    let parameters = &paths["/v1/events"]["get"]["parameters"];
    let names: Vec<&str> =
        parameters.as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["all", "from", "important", "level", "limit", "object", "since", "until", "wait"]);
}
