//! The commands for realservers, nodes and VIPs that both servers offer: the control socket to all its clients, and the TCP server to
//! those with a token.
//!
//! Each request or form carries the token. A browser would also send a cookie or the password on behalf of other sites.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::routing::post;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

use super::caller::{authorization, user};
use super::openapi::ApiRouter;
use super::realserver::{self, OverrideQuery, OverrideReply};
use super::server::StreamFlag;
use super::tokens::Tokens;
use super::{Failure, MoveQuery, NodeQuery, ask, failure, refused};
use crate::config::{Token, TokenDigest, TokenRole};
use crate::director::{MoveTarget, OperatorCommand, Overridden, OverrideCommand, Prediction, Request};

pub(super) const PATHS: [&str; 4] = ["/v1/realserver", "/v1/node", "/v1/vip/move", "/v1/vip/release"];

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ReleaseQuery {
    vip: String,
    /// Only predict the effect.
    #[serde(default)]
    dry_run: bool,
}

/// How a server authorises actions.
#[derive(Clone)]
pub(super) enum Guard {
    SocketPermissions,
    Tokens(Arc<Tokens>),
}

/// What a request asks for.
struct Action {
    command: OperatorCommand,
    dry_run: bool,
}

/// Turns a query and the caller's name into an action.
type Parse<Q> = fn(Q, Option<String>) -> Result<Action, String>;

pub(super) fn router(director: mpsc::Sender<Request>, guard: Guard) -> ApiRouter {
    let [realserver, node, move_vip, release] = PATHS;
    ApiRouter::new()
        .action(
            realserver,
            "Drains, disables or enables a realserver, or sets its weight. On the control socket, the header `From` names the user",
            |query: OverrideQuery, user| {
                let dry_run = query.dry_run;
                let command = OperatorCommand::Override(vec![realserver::command(query, user)?]);
                Ok(Action { command, dry_run })
            },
        )
        .action(node, "Puts a node into standby, or brings it back online", |NodeQuery { node, standby, dry_run }, _| {
            Ok(Action { command: OperatorCommand::Standby { node, standby }, dry_run })
        })
        .action(move_vip, "Moves a VIP to another node, and keeps it there", |MoveQuery { vip, node, dry_run }, _| {
            let target = node.map_or(MoveTarget::Elsewhere, MoveTarget::Node);
            Ok(Action { command: OperatorCommand::Move { vip, target }, dry_run })
        })
        .action(release, "Lets the cluster place a VIP again that was moved", |ReleaseQuery { vip, dry_run }, _| {
            Ok(Action { command: OperatorCommand::Move { vip, target: MoveTarget::Anywhere }, dry_run })
        })
        .with_state((director, guard))
}

impl ApiRouter<(mpsc::Sender<Request>, Guard)> {
    fn action<Q: DeserializeOwned + JsonSchema + Send + 'static>(
        self,
        path: &'static str,
        summary: &'static str,
        parse: Parse<Q>,
    ) -> Self {
        let handler = async move |State((director, guard)): State<(mpsc::Sender<Request>, Guard)>,
                                  Extension(connection): Extension<StreamFlag>,
                                  uri: Uri,
                                  headers: HeaderMap|
                    -> axum::response::Result<_> {
            let token = guard.admit(&headers, &connection).await?;
            let Query(query) = Query::try_from_uri(&uri)?;
            let Action { command, dry_run } = parse(query, user(&headers)).map_err(refused)?;

            let reply = if dry_run {
                let Prediction { effects, warnings, .. } =
                    predict(&director, command, token.as_ref()).await?;
                OverrideReply { done: true, message: format!("dry run: {}", effects.join("; ")), warnings }
            } else {
                run(&director, command, token.as_ref()).await?
            };
            Ok((reply.status(), Json(reply)))
        };
        self.post::<Q, OverrideReply>(path, summary, post(handler))
    }
}

impl Guard {
    /// Returns the caller's token, or `None` on the control socket.
    async fn admit(&self, headers: &HeaderMap, connection: &StreamFlag) -> Result<Option<Token>, Failure> {
        let Self::Tokens(tokens) = self else { return Ok(None) };
        let Some(secret) = authorization(headers, "bearer") else {
            return Err(failure(
                StatusCode::UNAUTHORIZED,
                "actions need a token; send the header `Authorization: Bearer SECRET`",
            ));
        };
        tokens.admit(TokenDigest::of(secret), connection).await.map(Some)
    }
}

pub(super) async fn predict(
    director: &mpsc::Sender<Request>,
    command: OperatorCommand,
    token: Option<&Token>,
) -> Result<Prediction, Failure> {
    authorize(token, &command)?;
    ask(director, |reply| Request::Predict { command, reply }).await
}

pub(super) async fn run(
    director: &mpsc::Sender<Request>,
    command: OperatorCommand,
    token: Option<&Token>,
) -> Result<OverrideReply, Failure> {
    authorize(token, &command)?;
    let token_name = token.map(|token| token.name.clone());
    let message = match command {
        OperatorCommand::Override(mut commands) => {
            if let Some(name) = &token_name {
                // The header `From` cannot imitate this name, which has a space.
                for command in &mut commands {
                    command.user = Some(format!("token {name}"));
                }
            }
            let Overridden { done, message, warnings } =
                ask(director, |reply| Request::SetOverride { commands, token: token_name, reply }).await?;
            return Ok(OverrideReply { done, message, warnings });
        }
        OperatorCommand::Standby { node, standby } => {
            ask(director, |reply| Request::SetStandby { node, standby, token: token_name, reply }).await?
        }
        OperatorCommand::Move { vip, target } => {
            ask(director, |reply| Request::MoveVip { vip, target, token: token_name, reply }).await?
        }
    };
    Ok(OverrideReply { done: true, message, warnings: Vec::new() })
}

/// Checks that the role of the token permits `command`. `token` is `None` on the control socket, where every command is permitted.
fn authorize(token: Option<&Token>, command: &OperatorCommand) -> Result<(), Failure> {
    let Some(Token { name, role, .. }) = token else { return Ok(()) };
    let limit = match (role, command) {
        (TokenRole::Operate, _) => return Ok(()),
        // A local override can make one director worse than the others, and so move a VIP.
        (TokenRole::Maintain(services), OperatorCommand::Override(commands))
            if commands.iter().all(|command| !command.is_local) =>
        {
            let covers_all_services = services.is_empty();
            // An override without a service also applies to services that get the realserver later.
            let is_listed = |command: &OverrideCommand| {
                command.service.as_ref().is_some_and(|service| services.contains(service))
            };
            if covers_all_services || commands.iter().all(is_listed) {
                return Ok(());
            }
            "is only for some services; name one of them in `service`, select only their realservers, or use another token"
        }
        (TokenRole::Maintain(_), _) => {
            "can only maintain realservers, on all directors alike; use a token with the role `operate`"
        }
        (TokenRole::Read, _) => "can only read; use a token with the role `maintain` or `operate`",
    };
    Err(failure(StatusCode::FORBIDDEN, format!("the token {name} {limit}")))
}
