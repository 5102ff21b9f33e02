//! `lvsd vip list`, `node list`, `realserver list` and `cluster status`: parts of the status.

use std::io;
use std::path::Path;
use std::process::ExitCode;

use anyhow::ensure;
use jiff::Timestamp;
use lvsd::status::explain::{Subject, SubjectKind};
use lvsd::status::text::lists;
use lvsd::status::{Realserver, Status};
use serde::Serialize;
use serde_json::Value;

use super::client::fetch_status;
use super::output::{Format, print_json, print_remark, print_text, style};

const NO_CLUSTER: &str = "this director is in no cluster; `lvsd cluster init` forms one";

pub(super) fn vips(socket: &Path, format: Format) -> anyhow::Result<ExitCode> {
    let status = fetch_status(socket)?;
    if format.json {
        let json = json_without_services(status)?;
        print_json(&[array(&json, "/vips"), array(&json, "/routed_vips")].concat())?;
    } else {
        print_list(&lists::vips(&status, Timestamp::now(), style()), "the active file has no [[vip]]")?;
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) fn nodes(socket: &Path, format: Format) -> anyhow::Result<ExitCode> {
    let status = fetch_status(socket)?;
    if format.json {
        print_json(&array(&json_without_services(status)?, "/cluster/nodes"))?;
    } else {
        print_list(&lists::nodes(&status, Timestamp::now(), style()), NO_CLUSTER)?;
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) fn cluster(socket: &Path, format: Format) -> anyhow::Result<ExitCode> {
    let status = fetch_status(socket)?;
    if format.json {
        print_json(&json_without_services(status)?.get("cluster"))?;
    } else {
        print_list(&lists::cluster(&status, Timestamp::now(), style()), NO_CLUSTER)?;
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Serialize)]
struct Member<'a> {
    service: &'a str,
    #[serde(flatten)]
    realserver: &'a Realserver,
}

pub(super) fn realservers(
    socket: &Path,
    service: Option<String>,
    format: Format,
) -> anyhow::Result<ExitCode> {
    let mut status = fetch_status(socket)?;
    ensure!(!status.is_witness(), "a witness knows no realservers; run this command on a director");
    if let Some(name) = service {
        let exists = status.services.iter().any(|service| service.name == name);
        ensure!(exists, status.missing(&Subject { kind: SubjectKind::Service, name }));
        status.services.retain(|service| service.name == name);
    }

    if format.json {
        let members = status.services.iter().flat_map(|service| {
            service.realservers.iter().map(|realserver| Member { service: &service.name, realserver })
        });
        print_json(&members.collect::<Vec<_>>())?;
    } else {
        print_list(&lists::realservers(&status, Timestamp::now(), style()), "there are no realservers")?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The reason for an empty list goes to standard error, so that a pipe gets only rows.
fn print_list(list: &str, why_empty: &str) -> io::Result<()> {
    if list.is_empty() {
        print_remark(why_empty);
    }
    match print_text(list) {
        // A reader such as `head` has seen enough.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

/// Only as parts of a status do VIPs and nodes get their former keys.
fn json_without_services(status: Status) -> serde_json::Result<Value> {
    serde_json::to_value(Status { services: Vec::new(), ..status })
}

fn array<'a>(json: &'a Value, pointer: &str) -> &'a [Value] {
    json.pointer(pointer).and_then(Value::as_array).map_or_default(Vec::as_slice)
}
