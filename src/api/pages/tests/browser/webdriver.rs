//! A client for `chromedriver`. Source of the protocol: <https://www.w3.org/TR/webdriver2/>.

use std::process::Stdio;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use crate::api::tests::client;

/// Much longer than anything takes. It only ends a failed test.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) const DESKTOP: (u32, u32) = (1280, 900);
pub(super) const PHONE: (u32, u32) = (390, 844);

// The protocol's codes of keys.
pub(super) const TAB: &str = "\u{e004}";
pub(super) const ENTER: &str = "\u{e007}";
pub(super) const LEFT: &str = "\u{e012}";

pub(super) struct Browser {
    client: reqwest::Client,
    /// The address of the session.
    session: String,
    driver: Child,
    _profile: TempDir,
}

impl Browser {
    pub(super) async fn start() -> Self {
        let mut driver = Command::new("chromedriver");
        driver.arg("--port=0").stdout(Stdio::piped()).kill_on_drop(true).process_group(0);
        let mut driver = driver.spawn().expect("chromedriver is installed");
        let mut output = BufReader::new(driver.stdout.take().unwrap()).lines();
        let port = loop {
            let line = output.next_line().await.unwrap().expect("chromedriver starts");
            if let Some((_, port)) = line.split_once("successfully on port ") {
                break port.trim_end_matches('.').to_owned();
            }
        };
        let profile = tempfile::tempdir().unwrap();
        let mut arguments = vec![
            "--headless".to_owned(),
            "--disable-gpu".to_owned(),
            "--no-first-run".to_owned(),
            "--disable-background-networking".to_owned(),
            "--disable-component-update".to_owned(),
            "--disable-sync".to_owned(),
            "--no-proxy-server".to_owned(),
            "--host-resolver-rules=MAP *.test 127.0.0.1".to_owned(),
            format!("--user-data-dir={}", profile.path().display()),
            format!("--window-size={},{}", DESKTOP.0, DESKTOP.1),
        ];
        if nix::unistd::geteuid().is_root() {
            // Otherwise Chromium does not start as root.
            arguments.push("--no-sandbox".to_owned());
        }
        let capabilities = json!({ "alwaysMatch": {
            "goog:chromeOptions": { "args": arguments },
            "goog:loggingPrefs": { "browser": "ALL", "performance": "ALL" },
        } });
        let mut browser = Self {
            client: client(|it| it.timeout(TIMEOUT)),
            session: format!("http://127.0.0.1:{port}/session"),
            driver,
            _profile: profile,
        };
        let session = browser.post("", &json!({ "capabilities": capabilities })).await;
        browser.session = format!("{}/{}", browser.session, session["sessionId"].as_str().unwrap());
        browser
    }

    async fn post(&self, path: &str, parameters: &Value) -> Value {
        let answer =
            self.client.post(format!("{}{path}", self.session)).json(parameters).send().await.unwrap();
        let is_success = answer.status().is_success();
        let answer: Value = answer.json().await.unwrap();
        assert!(is_success, "{path}: {answer}");
        answer["value"].clone()
    }

    pub(super) async fn open(&self, url: &str) {
        self.post("/url", &json!({ "url": url })).await;
    }

    /// Runs a function body of JavaScript in the page, and returns its result.
    pub(super) async fn run(&self, script: &str) -> Value {
        self.post("/execute/sync", &json!({ "script": script, "args": [] })).await
    }

    /// Waits until an expression is true.
    pub(super) async fn wait_for(&self, expression: &str) {
        let end = Instant::now() + TIMEOUT;
        while self.run(&format!("return {expression}")).await != json!(true) {
            assert!(Instant::now() < end, "{expression} stays false; errors: {:?}", self.errors().await);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until an element shows `part`, and returns its text with single spaces.
    pub(super) async fn wait_for_text(&self, selector: &str, part: &str) -> String {
        let text = format!(r"document.querySelector({selector:?})?.innerText.replace(/\s+/g, ' ')");
        self.wait_for(&format!("{text}.includes({part:?})")).await;
        self.run(&format!("return {text}")).await.as_str().unwrap().to_owned()
    }

    pub(super) async fn wait_for_clipboard(&self, text: &str) {
        self.post("/permissions", &json!({ "descriptor": { "name": "clipboard-read" }, "state": "granted" }))
            .await;
        self.wait_for(&format!("navigator.clipboard.readText().then((it) => it === {text:?})")).await;
    }

    /// Waits for a new error in the console.
    pub(super) async fn wait_for_error(&self, part: &str) {
        let end = Instant::now() + TIMEOUT;
        while !self.errors().await.iter().any(|error| error.contains(part)) {
            assert!(Instant::now() < end, "no error has {part:?}");
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn element(&self, selector: &str) -> Value {
        self.wait_for(&format!("!!document.querySelector({selector:?})")).await;
        self.post("/element", &json!({ "using": "css selector", "value": selector })).await
    }

    pub(super) async fn click(&self, selector: &str) {
        let element = self.element(selector).await;
        let id = element.as_object().and_then(|it| it.values().next()?.as_str()).unwrap();
        self.post(&format!("/element/{id}/click"), &json!({})).await;
    }

    /// Moves the pointer to the middle of an element.
    pub(super) async fn point_at(&self, selector: &str) {
        let action = json!({ "type": "pointerMove", "origin": self.element(selector).await, "x": 0, "y": 0 });
        self.post(
            "/actions",
            &json!({ "actions": [{ "type": "pointer", "id": "mouse", "actions": [action] }] }),
        )
        .await;
    }

    pub(super) async fn press(&self, keys: &str) {
        let actions: Vec<_> = keys
            .chars()
            .flat_map(|key| ["keyDown", "keyUp"].map(|it| json!({ "type": it, "value": key })))
            .collect();
        self.post(
            "/actions",
            &json!({ "actions": [{ "type": "key", "id": "keyboard", "actions": actions }] }),
        )
        .await;
    }

    /// Runs a script in the global scope of the page, whatever its content security policy.
    pub(super) async fn load_script(&self, script: &str) {
        self.devtools("Runtime.evaluate", json!({ "expression": script })).await;
    }

    /// Disables the scripts of pages, but not [`Self::run`].
    pub(super) async fn disable_scripts(&self) {
        self.devtools("Emulation.setScriptExecutionDisabled", json!({ "value": true })).await;
    }

    /// The window as a PNG file.
    pub(super) async fn screenshot(&self) -> Vec<u8> {
        let picture = self.devtools("Page.captureScreenshot", json!({})).await;
        BASE64_STANDARD.decode(picture["data"].as_str().unwrap()).unwrap()
    }

    async fn devtools(&self, command: &str, parameters: Value) -> Value {
        self.post("/goog/cdp/execute", &json!({ "cmd": command, "params": parameters })).await
    }

    pub(super) async fn emulate(&self, (width, height): (u32, u32), is_dark: bool) {
        let screen =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600 });
        self.devtools("Emulation.setDeviceMetricsOverride", screen).await;
        let scheme = if is_dark { "dark" } else { "light" };
        let media = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        self.devtools("Emulation.setEmulatedMedia", media).await;
    }

    async fn log(&self, kind: &str) -> Vec<Value> {
        self.post("/se/log", &json!({ "type": kind })).await.as_array().cloned().unwrap()
    }

    /// The errors in the console.
    pub(super) async fn errors(&self) -> Vec<String> {
        self.log("browser").await.iter().map(|entry| entry["message"].as_str().unwrap().to_owned()).collect()
    }

    /// The addresses of all requests.
    pub(super) async fn requests(&self) -> Vec<String> {
        let entries = self.log("performance").await.into_iter();
        let messages =
            entries.map(|entry| serde_json::from_str::<Value>(entry["message"].as_str().unwrap()).unwrap());
        let sent = messages.filter(|it| it["message"]["method"] == "Network.requestWillBeSent");
        sent.map(|it| it["message"]["params"]["request"]["url"].as_str().unwrap().to_owned()).collect()
    }
}

impl Drop for Browser {
    /// Ends the driver together with its browser, which would outlive it.
    fn drop(&mut self) {
        let group = self.driver.id().and_then(|id| i32::try_from(id).ok()).expect("the driver runs");
        killpg(Pid::from_raw(group), Signal::SIGKILL).expect("a process group");
    }
}
