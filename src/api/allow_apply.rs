//! The route of `lvsd allow-apply`.

use std::sync::Arc;

use anyhow::{anyhow, ensure};
use axum::extract::{Query, State};
use axum::routing::post;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::openapi::ApiRouter;
use super::{Failure, refused};
use crate::cluster::peers::{Calls, Pins};
use crate::membership::founding::Founder;
use crate::rollout::Rollout;

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct AllowApplyQuery {
    /// Pin the keys only if they have this fingerprint.
    pub fingerprint: Option<String>,
    /// Only return the fingerprint.
    pub print: bool,
    /// Leave out these nodes, separated by commas. They must not be heard.
    pub without: Option<String>,
    /// Remove the pins.
    pub off: bool,
}

/// The result of pinning the keys of all nodes.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AllowApplyReply {
    pub done: bool,
    /// What the command did, or why it failed.
    pub message: String,
    /// The hash of the cluster's name, and of the names, roles and public keys of all nodes.
    pub fingerprint: Option<String>,
    /// The configuration file, to whose directory the daemon needs write access.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
}

pub(super) fn router() -> ApiRouter<Rollout> {
    let summary = "Pins the keys of all nodes, so that directors can replace this node's file. Only for root";
    ApiRouter::new().post::<AllowApplyQuery, AllowApplyReply>("/v1/allow-apply", summary, post(allow))
}

async fn allow(
    State(rollout): State<Rollout>,
    Extension(founder): Extension<Arc<Founder>>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<AllowApplyQuery>,
) -> Result<Json<AllowApplyReply>, Failure> {
    caller.require_root("decide who may replace the configuration")?;
    if query.off && rollout.is_provisional() {
        return Err(refused(
            "a change may still have to be undone; run `lvsd confirm` or `lvsd rollback` first".to_owned(),
        ));
    }

    let Outcome { message, fingerprint } =
        change_pins(rollout.calls(), &founder, query).await.map_err(|error| refused(format!("{error:#}")))?;
    let file = std::path::absolute(rollout.file()).unwrap_or_else(|_| rollout.file().to_owned());
    Ok(Json(AllowApplyReply { done: true, message, fingerprint, file: Some(file.display().to_string()) }))
}

struct Outcome {
    message: String,
    fingerprint: Option<String>,
}

/// Pins or unpins the node keys, or only returns their fingerprint for `print`. `calls` is `None` on a standalone director.
async fn change_pins(
    calls: Option<&Calls>,
    founder: &Founder,
    query: AllowApplyQuery,
) -> anyhow::Result<Outcome> {
    let AllowApplyQuery { fingerprint: expected, print, without, off } = query;
    let without: Vec<_> = without.iter().flat_map(|names| names.split(',')).collect();
    if off {
        ensure!(
            !print && expected.is_none() && without.is_empty(),
            "`off` cannot be combined with other parameters"
        );
    }

    let Some(calls) = calls else {
        ensure!(expected.is_none(), "this director is not in a cluster; omit the fingerprint");
        ensure!(without.is_empty(), "this director is not in a cluster; omit --without");
        let message = if print {
            "this director has no cluster, and therefore no fingerprint"
        } else if off {
            "without a cluster, `lvsd apply` is off only while the daemon has no write access to its file"
        } else {
            "without a cluster, `lvsd apply` works whenever the daemon has write access to its file"
        };
        return Ok(Outcome { message: message.to_owned(), fingerprint: None });
    };
    if off {
        calls.unpin().await?;
        return Ok(Outcome { message: "apply is turned off on this node".to_owned(), fingerprint: None });
    }

    let pins =
        collect_keys(calls, founder, &without).await.map_err(|error| error.context("nothing was pinned"))?;
    let fingerprint = pins.fingerprint();
    ensure!(
        expected.as_ref().is_none_or(|expected| expected.eq_ignore_ascii_case(&fingerprint)),
        "nothing was pinned: the fingerprint does not match the keys that this node sees. If you have copied it \
         correctly, with the same --without, a key has changed or is forged: run `lvsd allow-apply --off` on the nodes that are already set \
         up, and compare `lvsd allow-apply --print` on all nodes"
    );
    if print {
        return Ok(Outcome { message: fingerprint.clone(), fingerprint: Some(fingerprint) });
    }

    calls.pin(pins).await?;
    let message = if expected.is_some() {
        "apply is turned on for this node".to_owned()
    } else {
        format!(
            "apply is turned on for this node. Run this on each other node:\n  lvsd allow-apply {fingerprint}{}",
            without_options(&without)
        )
    };
    Ok(Outcome { message, fingerprint: Some(fingerprint) })
}

async fn collect_keys(calls: &Calls, founder: &Founder, without: &[&str]) -> anyhow::Result<Pins> {
    for node in without {
        ensure!(
            founder.silent_nodes().await.iter().any(|silent| silent.eq_ignore_ascii_case(node)),
            "{node:?} is heard, or is no member; --without is only for dead nodes, which `lvsd status` shows"
        );
    }
    let error = match calls.collect_keys(without).await {
        Ok(pins) => return Ok(pins),
        Err(error) => error,
    };

    // Suggest `--without` only if it would leave out further nodes.
    let silent = founder.silent_nodes().await;
    if silent.len() <= without.len() {
        return Err(error);
    }
    Err(anyhow!(
        "{error:#}\nIf the silent nodes will not return, run `lvsd allow-apply{}`",
        without_options(&silent)
    ))
}

fn without_options(nodes: &[impl AsRef<str>]) -> String {
    nodes.iter().flat_map(|node| [" --without ", node.as_ref()]).collect()
}
