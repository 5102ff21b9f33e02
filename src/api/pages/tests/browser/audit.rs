//! Examines the open page on a desktop and on a phone, light and dark.

use std::path::Path;
use std::{env, fs};

use serde::de::DeserializeOwned;

use super::webdriver::{Browser, DESKTOP, PHONE};

impl Browser {
    /// Evaluates an expression that can use the functions of `audit.js`.
    pub(super) async fn examine<T: DeserializeOwned>(&self, expression: &str) -> T {
        serde_json::from_value(self.run(&format!("{}\nreturn {expression}", include_str!("audit.js"))).await)
            .unwrap()
    }

    /// Returns the faults of accessibility and layout. If `LVSD_SCREENSHOTS` names a directory, writes the first screens there.
    pub(super) async fn audit(&self, name: &str) -> Vec<String> {
        let axe =
            fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/node_modules/axe-core/axe.min.js"));
        self.load_script(&axe.expect("axe-core, which ./scripts/screenshots installs")).await;
        let mut faults = Vec::new();
        for (screen, is_dark) in [(PHONE, false), (PHONE, true), (DESKTOP, true), (DESKTOP, false)] {
            let name = format!("{name}-{}-{}", screen.0, if is_dark { "dark" } else { "light" });
            self.emulate(screen, is_dark).await;
            if let Some(directory) = env::var_os("LVSD_SCREENSHOTS") {
                fs::create_dir_all(&directory).unwrap();
                fs::write(Path::new(&directory).join(format!("{name}.png")), self.screenshot().await)
                    .unwrap();
            }
            let found: Vec<String> = self
                .examine(&format!("violations(axe, {is_dark}).then((it) => it.concat(layoutFaults()))"))
                .await;
            faults.extend(found.iter().map(|fault| format!("{name}: {fault}")));
        }
        faults
    }
}
