//! The forms under `/action/`: an operator chooses an action, sees the predicted effect, and confirms.
//!
//! No page contains a token. The prediction comes with a random ticket instead, which confirms only that command, and only once.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use askama::Template;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{StatusCode, header};
use axum::response::{Html, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use jiff::Timestamp;
use ring::rand::{SystemRandom, generate};
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::realserver::{self, OverrideQuery, OverrideReply, RealserverState};
use super::server::{StreamFlag, render};
use super::status::{StatusApi, internal_error};
use super::tokens::Tokens;
use super::{Failure, actions, failure};
use crate::config::TokenDigest;
use crate::director::{MoveTarget, OperatorCommand, Prediction, Request};
use crate::status::explain::{Explanation, Subject, SubjectKind};
use crate::status::{Status, page};
use crate::support::format::printable;
use crate::support::threads::lock;

/// The maximum size of a submitted form, in bytes.
const MAX_BODY: usize = 4096;
const TICKET_LIFETIME: Duration = Duration::from_secs(300);
/// The maximum number of unconfirmed predictions. A further one displaces the oldest.
const MAX_TICKETS: usize = 256;

#[derive(Clone)]
struct Forms {
    api: StatusApi,
    director: mpsc::Sender<Request>,
    tokens: Arc<Tokens>,
    tickets: Arc<Mutex<VecDeque<Ticket>>>,
}

struct Ticket {
    digest: TokenDigest,
    issued: Instant,
    token: TokenDigest,
    command: OperatorCommand,
}

/// A submitted form. Browsers send unused fields as empty text.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    action: String,
    weight: String,
    #[serde(rename = "for")]
    duration: String,
    node: String,
    token: String,
    ticket: String,
}

enum Step {
    /// The form, with the reason why its last submission failed.
    Choose(Option<String>),
    /// The prediction, with its ticket.
    Confirm(Prediction, String),
    Done(OverrideReply),
}

#[derive(Template)]
#[template(path = "api/forms.html")]
struct FormPage<'a> {
    status: &'a Status,
    subject: &'a Subject,
    explanation: Option<Explanation<'a>>,
    fields: &'a Fields,
    step: &'a Step,
}

pub(super) fn router(api: StatusApi, director: mpsc::Sender<Request>, tokens: Arc<Tokens>) -> Router {
    let mut router = Router::new();
    for kind in [SubjectKind::Realserver, SubjectKind::Node, SubjectKind::Vip] {
        let show = async move |State(forms): State<Forms>, Path(name)| {
            forms.show(Subject { kind, name }, Fields::default(), Ok(Step::Choose(None))).await
        };
        let submit = async move |State(forms): State<Forms>,
                                 Path(name),
                                 Extension(connection): Extension<StreamFlag>,
                                 body: Bytes| {
            let subject = Subject { kind, name };
            let fields = serde_urlencoded::from_bytes::<Fields>(&body).unwrap_or_default();
            let step = if fields.ticket.is_empty() {
                forms.predict(&subject, &fields, &connection).await
            } else {
                forms.confirm(&fields.ticket, &connection).await
            };
            forms.show(subject, fields, step).await
        };
        let methods = get(show).post(submit).layer(DefaultBodyLimit::max(MAX_BODY));
        router = router.route(&format!("/action/{}/{{*name}}", kind.into_str()), methods);
    }
    router.with_state(Forms { api, director, tokens, tickets: Arc::default() })
}

impl Forms {
    /// Predicts the effects of the submitted action, and stores a ticket with which the operator can confirm it.
    async fn predict(
        &self,
        subject: &Subject,
        fields: &Fields,
        connection: &StreamFlag,
    ) -> Result<Step, Failure> {
        let token = self.tokens.admit(TokenDigest::of(&fields.token), connection).await?;
        let mut command = fields.command(subject).map_err(|why| failure(StatusCode::BAD_REQUEST, why))?;
        let prediction = actions::predict(&self.director, command.clone(), Some(&token)).await?;

        // The best other director can be a different one by the time of the confirmation.
        if let OperatorCommand::Move { target, .. } = &mut command
            && *target == MoveTarget::Elsewhere
            && let Some(node) = &prediction.destination
        {
            *target = MoveTarget::Node(node.clone());
        }

        let random = generate::<[u8; 32]>(&SystemRandom::new()).map_err(|_| {
            failure(StatusCode::SERVICE_UNAVAILABLE, "the kernel gave no random numbers; try again")
        })?;
        let ticket = BASE64_URL_SAFE_NO_PAD.encode(random.expose());
        let mut tickets = lock(&self.tickets);
        tickets.push_front(Ticket {
            digest: TokenDigest::of(&ticket),
            issued: Instant::now(),
            token: token.digest,
            command,
        });
        tickets.truncate(MAX_TICKETS);
        Ok(Step::Confirm(prediction, ticket))
    }

    async fn confirm(&self, ticket: &str, connection: &StreamFlag) -> Result<Step, Failure> {
        let Some(Ticket { token, command, .. }) = self.take_ticket(TokenDigest::of(ticket)) else {
            return Err(failure(
                StatusCode::CONFLICT,
                "this prediction has expired or was already confirmed; choose the action again",
            ));
        };
        // The token may have been revoked since the prediction.
        let token = self.tokens.admit(token, connection).await?;
        actions::run(&self.director, command, Some(&token)).await.map(Step::Done)
    }

    fn take_ticket(&self, digest: TokenDigest) -> Option<Ticket> {
        let mut tickets = lock(&self.tickets);
        let index = tickets.iter().position(|ticket| ticket.digest == digest)?;
        tickets.remove(index).filter(|ticket| ticket.issued.elapsed() < TICKET_LIFETIME)
    }

    async fn show(&self, subject: Subject, fields: Fields, step: Result<Step, Failure>) -> Response {
        let (code, step) = match step {
            Ok(Step::Done(reply)) => (reply.status(), Step::Done(reply)),
            Ok(step) => (StatusCode::OK, step),
            // After status 401, a browser would forget the password of the page.
            Err((StatusCode::UNAUTHORIZED, Json(reply))) => {
                (StatusCode::FORBIDDEN, Step::Choose(Some(reply.message)))
            }
            Err((code, Json(reply))) => (code, Step::Choose(Some(reply.message))),
        };

        let status = self.api.status().await;
        render(move || {
            let explanation = status.explain(&subject, Timestamp::now());
            let form =
                FormPage { status: &status, subject: &subject, explanation, fields: &fields, step: &step };
            let is_unsubmitted = matches!(step, Step::Choose(None));
            let code = if is_unsubmitted && !form.exists() { StatusCode::NOT_FOUND } else { code };
            let title = printable(&format!("Actions for {subject}"));
            let html = form.render().and_then(|main| page::plain(&status, &title, &printable(&main)));
            // With `no-referrer`, browsers would submit the form with `Origin: null`.
            let headers =
                [(header::CONTENT_SECURITY_POLICY, page::policy()), (header::REFERRER_POLICY, "same-origin")];
            html.map(|html| (code, headers, Html(html))).map_err(internal_error)
        })
        .await
    }
}

impl Fields {
    fn command(&self, Subject { kind, name }: &Subject) -> Result<OperatorCommand, String> {
        Ok(match (kind, self.action.as_str()) {
            (SubjectKind::Realserver, "drain" | "enable" | "weight") => {
                let query = self.override_query(name)?;
                OperatorCommand::Override(realserver::command(query, None)?)
            }
            (SubjectKind::Node, action @ ("standby" | "online")) => {
                OperatorCommand::Standby { node: Some(name.clone()), standby: action == "standby" }
            }
            (SubjectKind::Vip, "move") => {
                let target = non_empty(&self.node).map_or(MoveTarget::Elsewhere, MoveTarget::Node);
                OperatorCommand::Move { vip: name.clone(), target }
            }
            (SubjectKind::Vip, "release") => {
                OperatorCommand::Move { vip: name.clone(), target: MoveTarget::Anywhere }
            }
            _ => return Err("choose one of the actions".to_owned()),
        })
    }

    fn override_query(&self, name: &str) -> Result<OverrideQuery, &'static str> {
        let (service, realserver) = name.split_once('/').ok_or("name the realserver as SERVICE/NAME")?;
        let mut query = OverrideQuery {
            service: Some(service.to_owned()),
            realserver: realserver.to_owned(),
            ..OverrideQuery::default()
        };
        if self.action == "drain" {
            query.state = Some(RealserverState::Drain);
        }
        if self.action == "weight" {
            let weight = self
                .weight
                .trim()
                .parse()
                .map_err(|_| "enter the new weight as a whole number, such as 5")?;
            query.weight = Some(weight);
        }
        if self.action != "enable" {
            query.duration = non_empty(&self.duration);
        }
        Ok(query)
    }
}

/// The trimmed text of a form field, unless it is empty.
fn non_empty(field: &str) -> Option<String> {
    let text = field.trim();
    if text.is_empty() { None } else { Some(text.to_owned()) }
}

impl FormPage<'_> {
    /// A standalone director is not among the nodes of its status, but its standby withdraws routed VIPs.
    fn exists(&self) -> bool {
        let is_this_node = self.subject.kind == SubjectKind::Node && self.subject.name == self.status.node;
        self.explanation.is_some() || is_this_node
    }

    /// Why the page has no form.
    fn obstacle(&self) -> Option<String> {
        if !self.exists() {
            return Some(self.status.missing(self.subject));
        }
        let is_routed = self.status.routed_vips.iter().any(|vip| vip.name == self.subject.name);
        match self.subject.kind {
            SubjectKind::Vip if is_routed => Some(
                "A routed VIP has no owner. To withdraw it from a director, put that node into standby."
                    .to_owned(),
            ),
            SubjectKind::Vip if self.status.cluster.is_none() => {
                Some("This director is standalone, so its VIPs cannot move.".to_owned())
            }
            _ => None,
        }
    }

    fn directors(&self) -> Vec<&String> {
        let nodes = self.status.cluster.iter().flat_map(|cluster| &cluster.nodes);
        nodes.filter(|node| node.role == "director").map(|node| &node.name).collect()
    }
}
