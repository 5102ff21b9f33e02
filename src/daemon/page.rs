//! Serves the status page with `[status]` of the active configuration. Load balancing does not depend on the page, so a listener that cannot
//! start is only a problem in the status.

use std::io;
use std::time::Duration;

use anyhow::Context as _;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use super::until_closed;
use crate::api::tls::Certificate;
use crate::api::{self, Access, StatusApi};
use crate::config::StatusPage;
use crate::director::{PageSettings, Request};
use crate::support::events::{Cause, Events, Kind};

/// The time between two attempts to listen.
const RETRY: Duration = Duration::from_secs(10);

pub(super) struct PageServer {
    pub(super) settings: watch::Receiver<Option<PageSettings>>,
    /// The names of this machine, which the page accepts in addition to the configured names.
    pub(super) own_names: Vec<String>,
    pub(super) status: StatusApi,
    pub(super) director: mpsc::Sender<Request>,
    pub(super) events: Events,
}

impl PageServer {
    /// Runs until the director has ended.
    pub(super) async fn run(mut self) {
        let mut reported = None;
        let mut cause = Cause::Start;
        while self.settings.has_changed().is_ok() {
            let settings = self.settings.borrow_and_update().clone();
            let Some(settings) = settings else {
                if reported.take().is_some() {
                    self.set_problem(None, cause).await;
                }
                self.until_reload().await;
                cause = Cause::Reload;
                continue;
            };
            match self.open(&settings.page).await {
                Ok((listener, access)) => {
                    if reported.take().is_some() {
                        self.set_problem(None, cause).await;
                    }
                    self.serve(&settings.page, listener, access).await;
                    cause = Cause::Reload;
                }
                Err(error) => {
                    let what = format!("the status page is not served: {error:#}");
                    if reported.as_ref() != Some(&what) {
                        let is_elsewhere = error
                            .downcast_ref::<io::Error>()
                            .is_some_and(|it| settings.is_served_elsewhere(it));
                        if is_elsewhere || settings.is_optional {
                            self.set_problem(None, cause).await;
                            self.events.record(Kind::Warned, "status", what.clone(), cause);
                        } else {
                            self.set_problem(Some(what.clone()), cause).await;
                        }
                        reported = Some(what);
                    }
                    if tokio::time::timeout(RETRY, self.until_reload()).await.is_ok() {
                        cause = Cause::Reload;
                    }
                }
            }
        }
    }

    async fn open(&self, page: &StatusPage) -> anyhow::Result<(TcpListener, Access)> {
        let StatusPage { listen, certificate, credentials, mut names, token_file } = page.clone();
        names.extend_from_slice(&self.own_names);
        let listener =
            TcpListener::bind(listen).await.with_context(|| format!("cannot listen at {listen}"))?;
        let certificate = certificate.map(Certificate::open).transpose()?;
        Ok((listener, Access { credentials, certificate, names, token_file }))
    }

    /// Serves until the settings differ from `page`. That also closes all connections: a live page must not outlast its password.
    async fn serve(&mut self, page: &StatusPage, listener: TcpListener, access: Access) {
        let end = until_closed(self.settings.clone());
        let is_outdated =
            |settings: &Option<PageSettings>| settings.as_ref().is_none_or(|new| new.page != *page);
        let server = api::serve_status(listener, access, self.status.clone(), end);
        let change = async { self.settings.wait_for(is_outdated).await.is_ok() };
        tokio::select! {
            biased;
            true = change => {}
            () = server => {}
        }
    }

    /// Also returns when the director has ended.
    async fn until_reload(&mut self) {
        drop(self.settings.changed().await);
    }

    async fn set_problem(&self, what: Option<String>, cause: Cause) {
        drop(self.director.send(Request::SetPageError(what, cause)).await);
    }
}
