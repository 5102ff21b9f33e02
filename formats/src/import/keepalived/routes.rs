//! `virtual_routes` and `virtual_rules` become commands in `on_acquire` and `on_release` of the VIP.

use super::syntax::Directive;
use crate::document::Keys;
use crate::import::draft::Draft;

/// Adds the programs to the `keys` of a VIP, which has these instances.
pub(super) fn programs(instances: &[&Directive], keys: &mut Keys, draft: &mut Draft) {
    let (mut acquire, mut release) = (Vec::new(), Vec::new());
    let blocks: Vec<&Directive> =
        instances.iter().flat_map(|instance| &instance.block).filter(|block| is_routing(block)).collect();
    for (block, line) in blocks.iter().flat_map(|block| block.block.iter().map(move |line| (block, line))) {
        let Some(arguments) = arguments(line) else {
            draft.note(&line.at, line.text(), "add this to the commands in `on_acquire` and `on_release`");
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
    // A missing route is no failure.
    let release = format!("{}; true", release.join("; "));
    for (key, script) in [("on_acquire", acquire.join(" && ")), ("on_release", release)] {
        if keys.has(key) {
            draft.note(
                &first.at,
                first.name(),
                format!("a VIP has one program `{key}`: add `{script}` to it"),
            );
        } else {
            keys.set_if_some(key, draft.program(&first.at, key, &["/bin/sh", "-c", &script], "root"));
        }
    }
}

fn is_routing(block: &Directive) -> bool {
    ["virtual_routes", "virtual_rules"].contains(&block.name())
}

/// The arguments for ip(8), unless it lacks a setting of keepalived or a shell would interpret them.
fn arguments(line: &Directive) -> Option<String> {
    let words = line.words.iter().map(String::as_str).filter(|word| *word != "no_track");
    let is_known = |word: &str| {
        !["or", "track_group", "weight"].contains(&word)
            && word.chars().all(|c| c.is_ascii_alphanumeric() || "./:_-".contains(c))
    };
    words
        .map(|word| is_known(word).then_some(if word == "gw" { "via" } else { word }))
        .collect::<Option<Vec<_>>>()
        .map(|words| words.join(" "))
}
