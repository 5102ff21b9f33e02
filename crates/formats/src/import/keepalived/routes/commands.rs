//! Commands of ip(8) for the routes and rules that lvsd's keys cannot express.

use crate::document::Keys;
use crate::import::directive::Directive;
use crate::import::machine::Machine;
use crate::import::programs::Command;

#[derive(Default)]
pub(super) struct Commands {
    acquire: Vec<String>,
    release: Vec<String>,
}

impl Commands {
    pub(super) fn add(&mut self, is_route: bool, arguments: &str) {
        let family = if arguments.contains(':') { " -6" } else { "" };
        if is_route {
            self.acquire.push(format!("ip{family} route replace {arguments}"));
            self.release.push(format!("ip{family} route del {arguments}"));
        } else {
            let delete = format!("ip{family} rule del {arguments}");
            self.acquire.push(format!("{{ {delete}; ip{family} rule add {arguments}; }}"));
            self.release.push(delete);
        }
    }

    /// Adds the commands to the programs of a VIP. Notes go to `first`, the first list of routes or rules.
    pub(super) fn add_hooks(&self, first: &Directive, hooks: &mut Keys, machine: &Machine) {
        if self.acquire.is_empty() {
            return;
        }
        if hooks.has("on_acquire") {
            first.note(
                "keepalived added these entries before it ran its script; now both start at the same time",
            );
        }
        // End with `true`, so that `on_release` does not fail if a route is already gone.
        let release = format!("{}; true", self.release.join("; "));
        let mut scripts = vec![("on_acquire", self.acquire.join(" && ")), ("on_release", release.clone())];
        // These keys replace `on_release` after a fault and at a stop.
        for key in ["on_fault", "on_stop"].into_iter().filter(|key| hooks.has(key)) {
            scripts.push((key, release.clone()));
        }
        for (key, script) in scripts {
            let command = Command::new(vec!["/bin/sh".to_owned(), "-c".to_owned(), script], Some("root"));
            machine.programs.add_hook(hooks, key, first, &command);
        }
    }
}
