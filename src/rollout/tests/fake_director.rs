//! A director without a kernel. It runs the real admission, and a word in the text of a file decides what happens then.

use std::sync::{Arc, Mutex};

use tokio::sync::mpsc;

use crate::config::{Config, Discovered};
use crate::director::{
    Activated, ActiveFile, Admit, Applied, ConfigRequest, FirstChecks, Preview, Request, RequestError,
    RolloutStatus, Running,
};

/// The plan of such a file succeeds, but its load fails.
pub(super) const REFUSED: &str = "refused-by-the-kernel";
/// The first checks of such a file fail.
pub(super) const FAILING: &str = "failing-checks";
/// The trial of such a file finds a service without realservers.
pub(super) const EMPTYING: &str = "emptying";

pub(super) struct FakeDirector {
    running: Running,
    /// Each text that has become active since the start.
    pub(super) loaded: Vec<String>,
    pub(super) status: RolloutStatus,
    /// Runs once, before the answer to the next load.
    pub(super) during_load: Option<Box<dyn FnOnce() + Send>>,
}

impl FakeDirector {
    pub(super) fn start(config: Config, mut requests: mpsc::Receiver<Request>) -> Arc<Mutex<Self>> {
        let running = Running { config, discovered: Discovered::new() };
        let director =
            Self { running, loaded: Vec::new(), status: RolloutStatus::default(), during_load: None };
        let director = Arc::new(Mutex::new(director));
        let shared = Arc::clone(&director);
        tokio::spawn(async move {
            while let Some(Request::Config(request)) = requests.recv().await {
                shared.lock().unwrap().answer(request);
            }
        });
        director
    }

    pub(super) fn active_text(&self) -> String {
        text_of(&self.running.config)
    }

    fn answer(&mut self, request: ConfigRequest) {
        match request {
            ConfigRequest::Load { admit, reply, .. } => {
                let _ = reply.send(self.load(admit));
            }
            ConfigRequest::Plan { admit, reply, .. } => {
                let _ = reply.send(self.plan(admit));
            }
            ConfigRequest::ReadFirstChecks { reply } => {
                let result = if self.active_text().contains(FAILING) {
                    FirstChecks::Failed("no realserver is left".to_owned())
                } else {
                    FirstChecks::Passed
                };
                let _ = reply.send(result);
            }
            ConfigRequest::SetStatus(status) => self.status = status,
            ConfigRequest::ReadReloadChecks { .. } | ConfigRequest::ForgetRefusal => {}
        }
    }

    fn plan(&self, admit: Admit) -> Result<Preview, RequestError> {
        let config = admit(&self.running)?.config;
        let mut preview = Preview::default();
        if text_of(&config).contains(EMPTYING) {
            preview.forecast.emptied.push("web".to_owned());
        }
        Ok(preview)
    }

    fn load(&mut self, admit: Admit) -> Result<Activated, RequestError> {
        let config = admit(&self.running)?.config;
        if let Some(action) = self.during_load.take() {
            action();
        }
        if text_of(&config).contains(REFUSED) {
            return Err(RequestError::NoNft);
        }
        self.loaded.push(text_of(&config));
        let file = ActiveFile::of(&config);
        self.running.config = config;
        Ok(Activated { applied: Applied { differences: Vec::new(), message: String::new() }, file })
    }
}

fn text_of(config: &Config) -> String {
    String::from_utf8(config.text.expose().clone()).unwrap()
}
