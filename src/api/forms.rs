//! The forms under `/action/`: an operator chooses an action, sees the predicted effect, and confirms.
//!
//! No page contains a token. The prediction comes with a random ticket instead, which confirms only that command, and only once.

mod fields;
mod selection;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use askama::Template;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{Html, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use jiff::Timestamp;
use ring::rand::{SystemRandom, generate};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::realserver::OverrideReply;
use super::server::{StreamFlag, render};
use super::status::{StatusApi, internal_error};
use super::tokens::Tokens;
use super::{Failure, actions, failure};
use crate::config::TokenDigest;
use crate::director::{MoveTarget, OperatorCommand, Prediction, Request};
use crate::status::cluster::NodeState;
use crate::status::explain::{Explanation, Subject, SubjectKind};
use crate::status::{Status, page};
use crate::support::format::printable;
use crate::support::threads::lock;

use fields::{Fields, MAX_REALSERVERS, Target};
use selection::Selection;

/// The maximum size of a submitted form, in bytes.
const MAX_BODY: usize = 4096;
/// The same for the form that also has the names of realservers.
const MAX_SELECTION_BODY: usize = MAX_BODY + 256 * MAX_REALSERVERS;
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
    target: &'a Target,
    selection: Selection<'a>,
    explanation: Option<Explanation<'a>>,
    fields: &'a Fields,
    step: &'a Step,
}

pub(super) fn router(api: StatusApi, director: mpsc::Sender<Request>, tokens: Arc<Tokens>) -> Router {
    let mut router = Router::new();
    for kind in [SubjectKind::Realserver, SubjectKind::Node, SubjectKind::Vip] {
        let show = async move |State(forms): State<Forms>, Path(name)| {
            forms.show(Target::One(Subject { kind, name }), Fields::default(), Ok(Step::Choose(None))).await
        };
        let submit = async move |State(forms): State<Forms>,
                                 Path(name),
                                 Extension(connection): Extension<StreamFlag>,
                                 body: Bytes| {
            forms.submit(Target::One(Subject { kind, name }), &body, &connection).await
        };
        let methods = get(show).post(submit).layer(DefaultBodyLimit::max(MAX_BODY));
        router = router.route(&format!("/action/{}/{{*name}}", kind.into_str()), methods);
    }

    let show = async |State(forms): State<Forms>, RawQuery(query): RawQuery| {
        let fields = Fields::parse(query.unwrap_or_default().as_bytes());
        forms.show(Target::Selection, fields, Ok(Step::Choose(None))).await
    };
    let submit =
        async |State(forms): State<Forms>, Extension(connection): Extension<StreamFlag>, body: Bytes| {
            forms.submit(Target::Selection, &body, &connection).await
        };
    let methods = get(show).post(submit).layer(DefaultBodyLimit::max(MAX_SELECTION_BODY));
    router = router.route("/action/realservers", methods);
    router.with_state(Forms { api, director, tokens, tickets: Arc::default() })
}

impl Forms {
    async fn submit(&self, target: Target, body: &[u8], connection: &StreamFlag) -> Response {
        let fields = Fields::parse(body);
        let step = if fields.ticket.is_empty() {
            self.predict(&target, &fields, connection).await
        } else {
            self.confirm(&fields.ticket, connection).await
        };
        self.show(target, fields, step).await
    }

    /// Predicts the effects of the submitted action, and stores a ticket with which the operator can confirm it.
    async fn predict(
        &self,
        target: &Target,
        fields: &Fields,
        connection: &StreamFlag,
    ) -> Result<Step, Failure> {
        let token = self.tokens.admit(TokenDigest::of(&fields.token), connection).await?;
        let mut command = fields.command(target).map_err(|why| failure(StatusCode::BAD_REQUEST, why))?;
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

    async fn show(&self, target: Target, mut fields: Fields, step: Result<Step, Failure>) -> Response {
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
            let mut explanation = None;
            if let Target::One(subject) = &target {
                explanation = status.explain(subject, Timestamp::now());
                if subject.kind == SubjectKind::Realserver {
                    fields.names = [subject.name.clone()].into();
                }
            }
            let selection = Selection::new(&status, &fields);
            let form = FormPage {
                status: &status,
                target: &target,
                selection,
                explanation,
                fields: &fields,
                step: &step,
            };
            let is_unsubmitted = matches!(step, Step::Choose(None));
            let code = if is_unsubmitted && !form.exists() { StatusCode::NOT_FOUND } else { code };
            let title = printable(&form.title());
            let html = form.render().and_then(|main| page::plain(&status, &title, &printable(&main)));
            // With `no-referrer`, browsers would submit the form with `Origin: null`.
            let headers =
                [(header::CONTENT_SECURITY_POLICY, page::policy()), (header::REFERRER_POLICY, "same-origin")];
            html.map(|html| (code, headers, Html(html))).map_err(internal_error)
        })
        .await
    }
}

impl FormPage<'_> {
    fn title(&self) -> String {
        match self.target {
            Target::One(subject) => format!("Actions for {subject}"),
            Target::Selection => "Actions for realservers".to_owned(),
        }
    }

    const fn kind(&self) -> SubjectKind {
        match self.target {
            Target::One(subject) => subject.kind,
            Target::Selection => SubjectKind::Realserver,
        }
    }

    const fn is_selection(&self) -> bool {
        matches!(self.target, Target::Selection)
    }

    /// The action that the operator has chosen, or else the one that fits the state.
    fn action(&self) -> &str {
        if !self.fields.action.is_empty() {
            return &self.fields.action;
        }
        match self.target {
            Target::One(Subject { kind: SubjectKind::Node, name }) => {
                let node = self.status.cluster.as_ref().and_then(|cluster| cluster.node(name));
                let is_standby = node.is_some_and(|node| node.state == NodeState::Standby);
                if is_standby { "online" } else { "standby" }
            }
            Target::One(Subject { kind: SubjectKind::Vip, name }) => {
                let is_pinned =
                    self.status.vips.iter().any(|vip| vip.name == *name && vip.moved_to.is_some());
                if is_pinned { "release" } else { "move" }
            }
            _ if self.selection.is_taken_out() => "enable",
            _ => "drain",
        }
    }

    /// A standalone director is not among the nodes of its status, but its standby withdraws routed VIPs.
    fn exists(&self) -> bool {
        let Target::One(subject) = self.target else { return true };
        let is_this_node = subject.kind == SubjectKind::Node && subject.name == self.status.node;
        self.explanation.is_some() || is_this_node
    }

    /// Why the page has no form.
    fn obstacle(&self) -> Option<String> {
        let Target::One(subject) = self.target else {
            let is_empty = self.selection.candidates.is_empty();
            return is_empty.then(|| "No realserver is selected. Select some under Services.".to_owned());
        };
        if !self.exists() {
            return Some(self.status.missing(subject));
        }
        let is_routed = self.status.routed_vips.iter().any(|vip| vip.name == subject.name);
        match subject.kind {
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
        nodes.filter(|node| node.is_director()).map(|node| &node.name).collect()
    }
}
