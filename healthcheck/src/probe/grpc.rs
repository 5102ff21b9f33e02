//! Calls `grpc.health.v1.Health/Check` over HTTP/2.
//!
//! The request has only the service's name, and the response only its status, each as field 1. That is how prost encodes a plain `String`
//! and `i32`, so no code has to be generated.

use std::pin::pin;

use bytes::Bytes;
use h2::client::{Builder, SendRequest};
use http::{HeaderMap, Request, StatusCode};
use prost::Message;
use tokio::io::{AsyncReadExt, join, split};

use super::connection::{Connection, MAX_RECEIVED, lost};
use super::tls::TlsConfigs;
use super::{Attempt, ProbeResult, Result};
use crate::{Code, Grpc, percent_decoded};

/// The limit for the headers of the response after decompression, in bytes.
const MAX_HEADERS: u32 = 16 * 1024;
const UNCOMPRESSED: u8 = 0;
/// The HTTP/2 frame that ends a connection without an error (RFC 9113, section 6.8).
const GOAWAY: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

pub(super) async fn check(attempt: &Attempt<'_>, grpc: &Grpc, tls_configs: &TlsConfigs) -> Result {
    let request = request(attempt, grpc)?;
    let mut server = Connection::open(attempt).await?;
    if let Some(tls) = &grpc.tls {
        let client = tls_configs.get(attempt, &tls.trust).await?;
        server = server.start_tls(attempt, tls, client, Some("h2")).await?;
    }
    let result =
        attempt.step(Code::L7Timeout, "no response", converse(&mut server, request, &grpc.service)).await;
    server.close(attempt, &GOAWAY).await;
    result
}

fn request(attempt: &Attempt<'_>, grpc: &Grpc) -> Result<Request<()>> {
    let scheme = if grpc.tls.is_some() { "https" } else { "http" };
    let host = grpc.host.clone().unwrap_or_else(|| attempt.address.to_string());
    Request::post(format!("{scheme}://{host}/grpc.health.v1.Health/Check"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("user-agent", "lvsd")
        .body(())
        .map_err(|_| ProbeResult::new(Code::L7Response, format!("cannot ask for the host {host}")))
}

async fn converse(server: &mut Connection, request: Request<()>, service: &String) -> Result {
    let (reader, writer) = split(server.stream());
    let stream = join(reader.take(MAX_RECEIVED as u64), writer);
    let handshake = Builder::new().enable_push(false).max_header_list_size(MAX_HEADERS).handshake(stream);
    let (mut client, connection) = handshake.await.map_err(|error| failed(&error))?;
    let mut call = pin!(call(&mut client, request, service));
    tokio::select! {
        biased;
        result = &mut call => return result,
        _ = connection => {}
    }
    // The connection has ended, and has left the call its response or its error.
    call.await
}

async fn call(client: &mut SendRequest<Bytes>, request: Request<()>, service: &String) -> Result {
    let message = service.encode_to_vec();
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
    let exchange = async {
        let (response, mut sender) = client.send_request(request, false)?;
        sender.send_data([&[UNCOMPRESSED][..], &length, &message].concat().into(), true)?;
        let (head, mut stream) = response.await?.into_parts();
        let mut body = Vec::new();
        // A failed call can have its status in the headers.
        if head.status != StatusCode::OK || head.headers.contains_key("grpc-status") {
            return Ok((head.status, body, head.headers));
        }
        while let Some(data) = stream.data().await {
            body.extend(data?);
        }
        Ok((head.status, body, stream.trailers().await?.unwrap_or_default()))
    };
    match exchange.await.map_err(|error| failed(&error))? {
        (StatusCode::OK, body, trailers) => {
            call_status(&trailers, service).and_then(|()| serving_status(&body))
        }
        (status, ..) => Err(ProbeResult::new(Code::L7Status, format!("HTTP status {status}"))),
    }
}

fn call_status(trailers: &HeaderMap, service: &str) -> Result<()> {
    let text = |name| trailers.get(name).and_then(|value| value.to_str().ok());
    let cause = match text("grpc-status").ok_or_else(invalid)? {
        "0" => return Ok(()),
        "5" => format!("NOT_FOUND: server does not know the service {service:?}"),
        "12" => "UNIMPLEMENTED: server has no health service".to_owned(),
        code => format!("gRPC status {code} {}", percent_decoded(text("grpc-message").unwrap_or_default())),
    };
    Err(ProbeResult::new(Code::L7Status, cause))
}

fn serving_status(body: &[u8]) -> Result {
    let framed = body.strip_prefix(&[UNCOMPRESSED]).and_then(<[u8]>::split_first_chunk);
    let framed = framed.filter(|(length, message)| u32::from_be_bytes(**length) as usize == message.len());
    match framed.and_then(|(_, message)| i32::decode(message).ok()).ok_or_else(invalid)? {
        1 => Ok(ProbeResult::new(Code::L7Ok, "SERVING")),
        2 => Err(ProbeResult::new(Code::L7Status, "NOT_SERVING")),
        3 => Err(ProbeResult::new(Code::L7Status, "SERVICE_UNKNOWN")),
        _ => Err(ProbeResult::new(Code::L7Status, "UNKNOWN")),
    }
}

fn failed(error: &h2::Error) -> ProbeResult {
    match error.get_io() {
        Some(error) => lost(error),
        None if error.is_library() => ProbeResult::new(Code::L7Response, "not an answer of HTTP/2"),
        None => ProbeResult::new(Code::L7Response, error.to_string()),
    }
}

fn invalid() -> ProbeResult {
    ProbeResult::new(Code::L7Response, "not an answer of gRPC")
}
