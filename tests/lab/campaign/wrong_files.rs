//! Gives a director files that are outdated, or that would stop clients (docs/guides/changes.md).

use harness::director::Director;
use harness::three_directors::NAMES;

use super::action::OldFile;
use super::config::{self, PROGRAM_PORT};
use super::model::Model;
use super::operator::{output_of, run};
use super::scenario::Monitor;

/// No host of a scenario listens at this port.
const CLOSED_PORT: u16 = 9999;

/// `lvsd apply` must refuse a misspelt interface, and wrong ports in a VIP's required monitor and in a served service's monitor.
pub(super) fn apply_harmful(director: &Director, model: &Model, node: usize) -> Result<(), String> {
    let misspelt = config::file(model).replace("'eth0'", "'eht0'").replace("'auto'", "'eht0'");
    expect_refusal(director, &misspelt, "would have no owner")?;

    let mut monitored = model.clone();
    monitored.scenario.monitor = Some(Monitor::Required);
    let file =
        config::file(&monitored).replace(&format!("port = {PROGRAM_PORT}"), &format!("port = {CLOSED_PORT}"));
    expect_refusal(director, &file, "would have no owner")?;

    if let Some(service) = model.services().find(|service| !model.serving(node, *service).is_empty()) {
        let mut unhealthy = model.clone();
        unhealthy.scenario.services[service].health_port = Some(CLOSED_PORT);
        expect_refusal(director, &config::file(&unhealthy), "would have no realserver")?;
    }
    Ok(())
}

/// A reload and `lvsd apply` must refuse an old file. The option that the refusal names must work.
pub(super) fn apply_old(
    director: &Director,
    model: &Model,
    node: usize,
    kind: OldFile,
) -> Result<(), String> {
    let file = old(model, node, kind);
    director.write(&file);
    run(director, "reload", &[1])?;
    expect_refusal(director, &file, "--keep-members")?;
    keep_members(director, model, node, kind)
}

/// Applies a file that is outdated only in `[cluster]`. Without keys such as `prefer`, the file would rightly move VIPs.
pub(super) fn keep_members(
    director: &Director,
    model: &Model,
    node: usize,
    kind: OldFile,
) -> Result<(), String> {
    let present = config::file(model);
    let outdated = match kind {
        OldFile::BeforeJoin => {
            let entry = format!("name = '{}'", missing_member(node));
            present.split_inclusive('\n').filter(|line| !line.contains(&entry)).collect()
        }
        OldFile::WithoutCluster => present[present.find("[host]").unwrap()..].to_owned(),
    };
    run(director, &director.apply_command(&outdated, "--keep-members"), &[0])
}

/// An old file with which this director could have run.
pub(super) fn old(model: &Model, node: usize, kind: OldFile) -> String {
    let mut former = model.clone();
    match kind {
        OldFile::BeforeJoin => {
            former.members.as_mut().unwrap().retain(|member| member.name.as_str() != missing_member(node));
        }
        OldFile::WithoutCluster => former.is_standalone = true,
    }
    config::file(&former)
}

fn missing_member(node: usize) -> &'static str {
    NAMES.into_iter().rfind(|name| *name != NAMES[node]).unwrap()
}

fn expect_refusal(director: &Director, file: &str, phrase: &str) -> Result<(), String> {
    let before = director.history();
    let refusal = output_of(director, &director.apply_command(file, ""), &[1])?;
    if director.history()["current"] != before["current"] {
        return Err(format!("with a new version: {refusal}"));
    }
    if refusal.contains(phrase) { Ok(()) } else { Err(format!("without {phrase:?}: {refusal}")) }
}
