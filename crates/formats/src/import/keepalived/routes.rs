//! `virtual_routes` and `virtual_rules` become commands in `on_acquire` and `on_release` of the VIP.

use crate::document::Keys;
use crate::import::directive::Directive;
use crate::import::machine::Machine;
use crate::import::programs::Command;

/// Adds ip(8) commands for the routes and rules of the VRRP `instances` to the `hooks` of their VIP.
pub(super) fn add_hooks(instances: &[&Directive], hooks: &mut Keys, machine: &Machine) {
    let (mut acquire, mut release) = (Vec::new(), Vec::new());
    let blocks: Vec<&Directive> = instances
        .iter()
        .flat_map(|instance| ["virtual_routes", "virtual_rules"].map(|name| instance.block.all(name)))
        .flatten()
        .collect();
    for (block, line) in blocks.iter().flat_map(|block| block.block.iter().map(move |line| (block, line))) {
        let Some(arguments) = arguments(line) else {
            line.leave_out("add this to the commands in `on_acquire` and `on_release`");
            continue;
        };
        let family = if arguments.contains(':') { " -6" } else { "" };
        if block.name() == "virtual_routes" {
            acquire.push(format!("ip{family} route replace {arguments}"));
            release.push(format!("ip{family} route del {arguments}"));
        } else {
            let delete = format!("ip{family} rule del {arguments}");
            acquire.push(format!("{{ {delete}; ip{family} rule add {arguments}; }}"));
            release.push(delete);
        }
    }
    let Some(first) = blocks.first().filter(|_| !acquire.is_empty()) else { return };
    // End with `true`, so that `on_release` does not fail if a route is already gone.
    let release = format!("{}; true", release.join("; "));
    for (key, script) in [("on_acquire", acquire.join(" && ")), ("on_release", release)] {
        if hooks.has(key) {
            first.note(format!(
                "it is not in `{key}`, since a VIP has one such program: add `{script}` to that one"
            ));
        } else {
            let command = Command::new(vec!["/bin/sh".to_owned(), "-c".to_owned(), script], Some("root"));
            machine.programs.set_hook(hooks, key, first, &command);
        }
    }
}

/// Converts a route or rule to arguments for ip(8). `None` if the line has keepalived-only options or shell metacharacters.
fn arguments(line: &Directive) -> Option<String> {
    let words = line.words_from(0).iter().map(String::as_str).filter(|word| *word != "no_track");
    let is_known = |word: &str| {
        !["or", "track_group", "weight"].contains(&word)
            && word.chars().all(|c| c.is_ascii_alphanumeric() || "./:_-".contains(c))
    };
    words
        .map(|word| is_known(word).then_some(if word == "gw" { "via" } else { word }))
        .collect::<Option<Vec<_>>>()
        .map(|words| words.join(" "))
}
