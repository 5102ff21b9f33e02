//! The status page of a sample, with actions, and with a clock that stands at the sample's time.

use std::future::pending;
use std::sync::Arc;

use tempfile::NamedTempFile;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use crate::api::{Access, StatusApi, serve_status};
use crate::director::{Overridden, Prediction, Request};
use crate::status::config_history::PublicVersion;
use crate::status::history::sample::quarter_hour;
use crate::status::sample::Scenario;
use crate::status::{Status, sample};
use crate::support::events::{Event, Events};
use crate::support::watchdog::Watchdog;

/// The secret of the token `alice`, which can operate.
pub(super) const SECRET: &str = "0123456789abcdef0123456789abcdef";
pub(super) const EFFECT: &str = "api: 4 of 5 realservers would serve";

pub(super) struct Site {
    origin: String,
    pub(super) status: watch::Sender<Arc<Status>>,
    /// The overrides that have reached the director.
    pub(super) overrides: mpsc::UnboundedReceiver<String>,
    _tokens: NamedTempFile,
}

impl Site {
    pub(super) async fn start(scenario: Scenario) -> Self {
        Self::with_status(scenario.status(), scenario.events()).await
    }

    pub(super) async fn with_status(status: Status, events: Vec<Event>) -> Self {
        let history = quarter_hour(&status, &events);
        let keys = vec!["service api: changed scheduler".into()];
        let versions = vec![PublicVersion { name: "7".into(), at: status.config.loaded_at, keys }];
        let (status, published) = watch::channel(Arc::new(status));
        let (director, requests) = mpsc::channel(1);
        let (recorder, overrides) = mpsc::unbounded_channel();
        tokio::spawn(answer(requests, recorder));
        let mut api = StatusApi::new(published, Events::from_latest(events), Watchdog::default())
            .with_config_history(watch::channel(versions).1)
            .with_updates(director);
        api.clock = sample::now;
        *api.history.write() = history;

        let tokens = NamedTempFile::new().unwrap();
        std::fs::write(&tokens, format!("alice operate {SECRET}")).unwrap();
        let access = Access { token_file: Some(tokens.path().to_owned()), ..Access::default() };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let origin = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(serve_status(listener, access, api, pending()));
        Self { origin, status, overrides, _tokens: tokens }
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("{}{path}", self.origin)
    }
}

async fn answer(mut requests: mpsc::Receiver<Request>, recorder: mpsc::UnboundedSender<String>) {
    while let Some(request) = requests.recv().await {
        match request {
            Request::Predict { reply, .. } => {
                drop(reply.send(Ok(Prediction {
                    effects: vec![EFFECT.into()],
                    warnings: vec!["a risk".into()],
                    destination: None,
                })));
            }
            Request::SetOverride { commands, token, reply } => {
                let token = token.unwrap();
                let lines = commands.into_iter().map(|it| {
                    format!("{:?} {}/{} by {token}", it.action, it.service.unwrap(), it.realserver)
                });
                let message = lines.collect::<Vec<_>>().join("\n");
                recorder.send(message.clone()).unwrap();
                drop(reply.send(Ok(Overridden { done: true, message, warnings: Vec::new() })));
            }
            _ => {}
        }
    }
}
