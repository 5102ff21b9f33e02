//! `lvsd cib`.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use failover::cib::{Cib, Imported, MAX_FILE_BYTES, Version};
use formats::xml::XML;
use lvsd::api::{Committed, Form, FormQuery, ReplaceQuery, Replaced};
use lvsd::cluster::cib::diff::diff;
use lvsd::cluster::cib::lint::lint;
use lvsd::cluster::cib::{Source, match_declaration, read};
use lvsd::config::{Diagnostic, Severity, text};
use lvsd::support::format::{count, printable};
use serde_json::json;

use super::client::converse;
use super::output::{
    Format, JsonDiagnostic, exit_status, print_json, print_listing, print_message, print_progress,
    print_remark, print_text, print_validation,
};

const PART: &str = "a part of a document, so references are not checked";

#[derive(Subcommand)]
pub(super) enum CibCommand {
    /// Print the document.
    Query {
        /// Print it as XML for Heartbeat 2.
        #[arg(long)]
        xml: bool,
        /// Print the XML for Pacemaker instead.
        #[arg(long, requires = "xml")]
        pacemaker: bool,
    },
    /// Report errors and risks in a document.
    ///
    /// Exit status: 0 valid, perhaps with warnings; 1 errors.
    Verify {
        /// A file, or - for standard input; by default the active document.
        file: Option<PathBuf>,
        /// The file is a `cib.xml` of Heartbeat 2 or Pacemaker.
        #[arg(long)]
        xml: bool,
        /// XML was repaired without this option. Now it never is.
        #[arg(long = "strict", requires = "xml", hide = true)]
        _strict: bool,
    },
    /// Print the differences between two files, or between the active document and a file.
    ///
    /// Exit status: 0 no differences; 1 differences, or an error.
    Diff {
        /// A file, or - for standard input.
        #[arg(value_names = ["OLD", "NEW"], required = true, num_args = 1..=2)]
        files: Vec<PathBuf>,
        /// The files are `cib.xml` of Heartbeat 2 or Pacemaker.
        #[arg(long)]
        xml: bool,
    },
    /// Replace the document on all nodes, and print which VIPs move.
    Replace {
        /// A file, or - for standard input.
        file: PathBuf,
        /// The file is a `cib.xml` of Heartbeat 2 or Pacemaker.
        #[arg(long)]
        xml: bool,
        /// XML was repaired without this option. Now it never is.
        #[arg(long = "strict", requires = "xml", hide = true)]
        _strict: bool,
        /// Replace only this version.
        #[arg(long, value_name = "A.B.C")]
        if_version: Option<Version>,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Add constraints to the document, or replace those with the same ids.
    Set {
        /// A file with constraints, or - for standard input.
        file: PathBuf,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Remove constraints from the document.
    Delete {
        /// The ids of the constraints.
        #[arg(required = true)]
        id: Vec<String>,
        #[command(flatten)]
        options: ChangeOptions,
    },
}

#[derive(Args)]
pub(super) struct ChangeOptions {
    /// Print the effects without changing the document.
    #[arg(long)]
    dry_run: bool,
    /// Change it even if a VIP has no owner afterwards.
    #[arg(long)]
    force: bool,
    #[arg(from_global)]
    json: bool,
}

pub(super) fn cib(socket: &Path, command: CibCommand, Format { json }: Format) -> anyhow::Result<ExitCode> {
    match command {
        CibCommand::Query { xml: true, .. } if json => {
            bail!("--xml and --json exclude each other; omit one")
        }
        CibCommand::Query { .. } if json => query_json(socket),
        CibCommand::Query { xml: false, .. } => query(socket, Form::Toml),
        CibCommand::Query { pacemaker: false, .. } => query(socket, Form::Heartbeat),
        CibCommand::Query { pacemaker: true, .. } => query(socket, Form::Pacemaker),
        CibCommand::Verify { file, xml, .. } if json => verify_json(socket, file.as_deref(), source(xml)),
        CibCommand::Verify { file: Some(file), xml, .. } => {
            let Some(document) = read_document(&file, source(xml))? else { return Ok(ExitCode::FAILURE) };
            Ok(verify(&display_name(&file), &document, None))
        }
        CibCommand::Verify { file: None, .. } => {
            let (document, Committed { ping_hosts, timing, .. }) = active_document(socket)?;
            for finding in &timing {
                print_remark(format_args!("lvsd.toml: {}", printable(finding)));
            }
            Ok(verify("cib", &document, Some(ping_hosts)))
        }
        CibCommand::Diff { files, xml } => compare(socket, &files, source(xml), json),
        CibCommand::Replace { file, xml, if_version, options, .. } => {
            replace(socket, read_file(&file)?, source(xml), if_version, &options)
        }
        CibCommand::Set { file, options } => set(socket, &file, &options),
        CibCommand::Delete { id, options } => delete(socket, &id, &options),
    }
}

fn source(xml: bool) -> Source {
    if xml { Source::Xml } else { Source::Toml }
}

fn query(socket: &Path, form: Form) -> anyhow::Result<ExitCode> {
    let Committed { quorate, text, .. } = fetch(socket, form)?;
    if !quorate {
        print_remark("this node has no quorum, so other nodes may have a later document");
    }
    print_text(&text)?;
    Ok(ExitCode::SUCCESS)
}

fn query_json(socket: &Path) -> anyhow::Result<ExitCode> {
    let Committed { quorate, text, .. } = fetch(socket, Form::Toml)?;
    let document: toml::Table = text.parse().context("the active document is invalid")?;
    print_json(&json!({ "quorate": quorate, "document": document }))?;
    Ok(ExitCode::SUCCESS)
}

fn fetch(socket: &Path, form: Form) -> anyhow::Result<Committed> {
    converse(socket, async |daemon| daemon.get("/v1/cib", &FormQuery { form }).await)
}

/// Fetches the active cluster document (CIB) from the daemon.
fn active_document(socket: &Path) -> anyhow::Result<(Imported, Committed)> {
    let committed = fetch(socket, Form::Toml)?;
    let document =
        read(committed.text.as_bytes(), Source::Toml, XML).context("the active document is invalid")?;
    Ok((document, committed))
}

/// Reads a cluster document (CIB) from a file. Prints its errors and returns `None` if it is invalid.
fn read_document(file: &Path, source: Source) -> anyhow::Result<Option<Imported>> {
    let name = display_name(file);
    match read(&read_file(file)?, source, XML) {
        Ok(document) => {
            for note in &document.notes {
                print_remark(format_args!("{name}: {}", printable(note)));
            }
            Ok(Some(document))
        }
        Err(error) => {
            for line in error.to_string().lines() {
                print_remark(format_args!("{name}: error: {}", printable(line)));
            }
            Ok(None)
        }
    }
}

/// Reads a file up to one byte beyond the size limit of a cluster document, which is enough to reject it.
fn read_file(file: &Path) -> anyhow::Result<Vec<u8>> {
    let max = u64::try_from(MAX_FILE_BYTES + 1).unwrap_or(u64::MAX);
    let mut bytes = Vec::new();
    let read = if file == Path::new("-") {
        io::stdin().lock().take(max).read_to_end(&mut bytes)
    } else {
        File::open(file).and_then(|file| file.take(max).read_to_end(&mut bytes))
    };
    read.with_context(|| format!("cannot read {}", display_name(file)))?;
    if bytes.len() > MAX_FILE_BYTES {
        // Do not decode an oversized file: without its byte-order mark, the truncated text could pass the size limit.
        return Ok(bytes);
    }
    Ok(text::readable(&text::decode(&bytes)).into_bytes())
}

fn display_name(file: &Path) -> String {
    if file == Path::new("-") { "standard input".to_owned() } else { file.display().to_string() }
}

/// Prints the errors and warnings of a cluster document (CIB).
fn verify(name: &str, Imported { cib, whole, .. }: &Imported, ping_hosts: Option<u32>) -> ExitCode {
    if !whole {
        print_remark(format_args!("{name}: {PART}"));
        return ExitCode::SUCCESS;
    }
    let findings = lint(cib, ping_hosts);
    for finding in &findings {
        print_remark(format_args!("{name}: {}", printable(&finding.to_string())));
    }
    if findings.iter().any(Diagnostic::is_error) {
        return ExitCode::FAILURE;
    }
    print_progress(format_args!("{name}: {}", summary(cib)));
    ExitCode::SUCCESS
}

fn verify_json(socket: &Path, file: Option<&Path>, source: Source) -> anyhow::Result<ExitCode> {
    let Some(file) = file else {
        let (document, Committed { ping_hosts, timing, .. }) = active_document(socket)?;
        return print_findings_json(document, Some(ping_hosts), timing);
    };
    match read(&read_file(file)?, source, XML) {
        Ok(document) => print_findings_json(document, None, Vec::new()),
        Err(errors) => {
            let error = |line: &str| JsonDiagnostic::new(Severity::Error, None, line.to_owned());
            let diagnostics: Vec<_> = errors.to_string().lines().map(error).collect();
            print_validation(false, None, &diagnostics)
        }
    }
}

fn print_findings_json(
    document: Imported,
    ping_hosts: Option<u32>,
    timing_warnings: Vec<String>,
) -> anyhow::Result<ExitCode> {
    let Imported { cib, whole, notes, .. } = document;
    let mut diagnostics = Vec::new();
    for warning in timing_warnings.into_iter().chain(notes) {
        diagnostics.push(JsonDiagnostic::new(Severity::Warning, None, warning));
    }
    if !whole {
        return print_validation(true, Some(PART), &diagnostics);
    }

    let findings = lint(&cib, ping_hosts);
    diagnostics.extend(findings.iter().map(JsonDiagnostic::from));
    let is_valid = !findings.iter().any(Diagnostic::is_error);
    print_validation(is_valid, Some(&summary(&cib)), &diagnostics)
}

fn summary(cib: &Cib) -> String {
    let parts = [
        count(cib.declaration.nodes.len(), "node"),
        count(cib.declaration.vips.len(), "vip"),
        count(cib.constraints.len(), "constraint"),
        count(cib.moves.len(), "move"),
    ];
    format!("version {}, {}", cib.version, parts.join(", "))
}

/// Prints the differences between two files, or from the active document to one file. Exits with 1 if they differ or one is invalid.
fn compare(socket: &Path, files: &[PathBuf], source: Source, json: bool) -> anyhow::Result<ExitCode> {
    let (old, new) = match files {
        [new_file] => {
            let (old, _) = active_document(socket)?;
            let mut new = read_document(new_file, source)?;
            // Heartbeat and Pacemaker name VIPs differently, so match their names to the active document first.
            if source != Source::Toml
                && let Some(new) = &mut new
            {
                let notes = match_declaration(&mut new.cib, &old.cib)?;
                for line in notes {
                    print_remark(printable(&line));
                }
            }
            (Some(old), new)
        }
        [old_file, new_file] => (read_document(old_file, source)?, read_document(new_file, source)?),
        _ => (None, None),
    };
    let (Some(old), Some(new)) = (old, new) else { return Ok(ExitCode::FAILURE) };

    let changes = diff(&old.cib, &new.cib);
    if json {
        print_json(&json!({ "changes": changes }))?;
    } else {
        print_listing(&changes.iter().map(|change| printable(change) + "\n").collect::<String>())?;
    }
    Ok(if changes.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn set(socket: &Path, file: &Path, options: &ChangeOptions) -> anyhow::Result<ExitCode> {
    let name = display_name(file);
    let constraints =
        Cib::read_constraints(&read_file(file)?).with_context(|| format!("cannot read {name}"))?;
    if constraints.is_empty() {
        bail!("{name} has no [[location]], [[colocation]] or [[order]]");
    }
    let (active, _) = active_document(socket)?;
    let mut document = active.cib;
    document.constraints.extend(constraints);
    replace_active(socket, &document, options)
}

fn delete(socket: &Path, ids: &[String], options: &ChangeOptions) -> anyhow::Result<ExitCode> {
    let (active, _) = active_document(socket)?;
    let mut document = active.cib;
    let present = document.constraints.keys().cloned().collect::<Vec<_>>().join(", ");
    for id in ids {
        if document.constraints.remove(id).is_none() {
            let present = if present.is_empty() { "there are none" } else { &present };
            bail!("there is no constraint {id:?}; the constraints: {present}");
        }
    }
    replace_active(socket, &document, options)
}

/// Submits an edited copy of the cluster document (CIB). Fails if the active version has changed since the copy was read.
fn replace_active(socket: &Path, document: &Cib, options: &ChangeOptions) -> anyhow::Result<ExitCode> {
    let text = document.to_string().into_bytes();
    replace(socket, text, Source::Toml, Some(document.version), options)
}

fn replace(
    socket: &Path,
    text: Vec<u8>,
    source: Source,
    if_version: Option<Version>,
    &ChangeOptions { dry_run, force, json }: &ChangeOptions,
) -> anyhow::Result<ExitCode> {
    let query = ReplaceQuery { source, dry_run, force, if_version };
    let answer = converse(socket, async |daemon| daemon.post("/v1/cib", &query, text).await)?;
    let Replaced { done, message, notes, preview } = answer;
    if json {
        print_json(&json!({ "done": done, "message": message, "notes": notes, "preview": preview }))?;
        return Ok(exit_status(done));
    }

    for line in &notes {
        print_remark(printable(line));
    }
    print_listing(&preview.iter().map(|line| printable(line) + "\n").collect::<String>())?;
    if done {
        print_message(message)?;
        return Ok(ExitCode::SUCCESS);
    }
    for line in message.lines() {
        print_remark(printable(line));
    }
    Ok(ExitCode::FAILURE)
}
