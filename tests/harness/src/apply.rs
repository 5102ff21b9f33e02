//! `lvsd apply` and the commands around it.

use std::fs;

use serde_json::Value;

use crate::director::Director;
use crate::three_directors::ThreeDirectors;
use crate::wait::until;

impl Director {
    /// Writes a file beside the daemon's own, and returns the command that applies it.
    pub fn apply_command(&self, file: &str, options: &str) -> String {
        let path = self.config().with_file_name("new.toml");
        fs::write(&path, file).expect("the lab's directory is writable");
        format!("apply {} {options}", path.display()).trim_end().to_owned()
    }

    #[track_caller]
    pub fn apply(&self, file: &str, options: &str) {
        self.expect_exit(0, &self.apply_command(file, options));
    }

    /// The command must fail, and print all of these phrases.
    #[track_caller]
    pub fn fail_to_apply(&self, file: &str, phrases: &[&str]) {
        let text = self.expect_exit(1, &self.apply_command(file, ""));
        assert!(phrases.iter().all(|it| text.contains(it)), "{phrases:?} in {text}");
    }

    pub fn file(&self) -> String {
        fs::read_to_string(self.config()).expect("a file")
    }

    pub fn history(&self) -> Value {
        let (status, text) = self.request("GET", "/v1/history").expect("lvsd answers");
        assert_eq!(status, 200, "{text}");
        serde_json::from_str(&text).expect("JSON")
    }
}

impl ThreeDirectors {
    /// Runs `lvsd allow-apply` on all nodes, and waits for the first version.
    pub fn allow_apply(&self) {
        let text = self.directors[0].expect_exit(0, "allow-apply --json");
        let answer: Value = serde_json::from_str(&text).expect(&text);
        for index in 1..self.directors.len() {
            self.run(index, ["allow-apply", answer["fingerprint"].as_str().expect(&text)]);
        }
        until("the common file is a version", || {
            self.directors[..2].iter().all(|it| it.history()["current"].is_u64())
        });
    }
}
