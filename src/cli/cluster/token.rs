//! `lvsd cluster token` and `lvsd cluster replace`, which both print the command for a machine that joins.

use std::path::Path;
use std::process::ExitCode;

use lvsd::api::{ReplaceNodeQuery, Reply, TokenQuery, TokenReply};

use crate::cli::apply::print_reply;
use crate::cli::client::converse;
use crate::cli::output::{Format, exit_status, print_json};

pub(super) fn token(socket: &Path, is_witness: bool, format: Format) -> anyhow::Result<ExitCode> {
    let reply = request(socket, &TokenQuery { witness: is_witness })?;
    print_token(reply, format)
}

pub(super) fn replace(socket: &Path, query: &ReplaceNodeQuery, format: Format) -> anyhow::Result<ExitCode> {
    let reply = converse(socket, async |daemon| daemon.post("/v1/cluster/replace", query, Vec::new()).await)?;
    print_token(reply, format)
}

fn print_token(reply: TokenReply, format: Format) -> anyhow::Result<ExitCode> {
    if format.json {
        print_json(&reply)?;
        return Ok(exit_status(reply.done));
    }
    print_reply(&Reply { done: reply.done, message: reply.message }, format)
}

pub(super) fn request(socket: &Path, query: &TokenQuery) -> anyhow::Result<TokenReply> {
    converse(socket, async |daemon| daemon.post("/v1/cluster/token", query, Vec::new()).await)
}
