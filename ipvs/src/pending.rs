//! Batches of requests, and which answer belongs to which request.
//!
//! A batch is one datagram whose requests have consecutive sequence numbers. The kernel processes the requests in order and continues
//! after a failure. It reports every failure, but a success only with `NLM_F_ACK`. Only the last request has that flag, so its
//! result ends the batch. A dump always reports its end, so it must be the last request.

#[cfg(test)]
mod tests;

use std::ops::ControlFlow;

use crate::wire::{self, Content, Message, Request};

/// Netlink answers were lost. Which requests succeeded is unknown, so the table has to be read again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnswersLost;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reply<'a> {
    /// The position of the answered netlink request in its batch.
    pub index: usize,
    /// The netlink attributes of a requested object, or the errno of a failed request.
    pub outcome: Result<&'a [u8], i32>,
}

/// The batch of netlink requests that is being built or awaits the kernel's answers.
#[derive(Debug)]
pub struct PendingRequests {
    family: u16,
    port: u32,
    first: u32,
    count: u32,
    /// The byte offset of the last netlink request in the batch, which gets `NLM_F_ACK`.
    last: usize,
    full: bool,
    bytes: Vec<u8>,
}

impl PendingRequests {
    /// The limit on netlink requests per batch. Larger batches are not faster, and a socket's default receive buffer holds 256 error
    /// messages.
    pub const MAX_REQUESTS: u32 = 200;

    /// `family` is the generic netlink family ID, and `port` the netlink port ID of the socket.
    #[must_use]
    pub fn new(family: u16, port: u32) -> Self {
        Self { family, port, first: 1, count: 0, last: 0, full: false, bytes: Vec::new() }
    }

    /// Starts a new batch of netlink requests. Late answers to earlier batches are ignored from now on.
    pub fn start_batch(&mut self) {
        self.first = self.first.wrapping_add(self.count);
        self.count = 0;
        self.full = false;
        self.bytes.clear();
    }

    /// Adds a netlink request to the batch, or returns `false` if the batch is full.
    pub fn push(&mut self, request: &Request<'_>) -> bool {
        if self.full {
            return false;
        }
        self.last = self.bytes.len();
        request.encode(&mut self.bytes, self.family, self.first.wrapping_add(self.count));
        self.count += 1;
        self.full = request.is_dump() || self.count == Self::MAX_REQUESTS;
        true
    }

    /// Completes the batch of netlink requests and returns the datagram to send.
    pub fn finish_batch(&mut self) -> &[u8] {
        wire::request_ack(&mut self.bytes, self.last);
        &self.bytes
    }

    /// Calls `each` with the replies in a netlink datagram. Breaks at the end of the batch.
    pub fn receive(
        &self,
        datagram: &[u8],
        mut each: impl FnMut(Reply<'_>),
    ) -> Result<ControlFlow<()>, AnswersLost> {
        for message in wire::messages(datagram) {
            let Message { number, port, content } = message.map_err(|_| AnswersLost)?;
            let offset = number.wrapping_sub(self.first);
            let is_for_batch = port == self.port && offset < self.count;
            if !is_for_batch {
                continue;
            }
            let index = usize::try_from(offset).map_err(|_| AnswersLost)?;
            match content {
                Content::Answer { family, attributes } if family == self.family => {
                    each(Reply { index, outcome: Ok(attributes) });
                }
                Content::Answer { .. } => {}
                Content::Ack(errno) | Content::Done(errno) => {
                    if errno != 0 {
                        each(Reply { index, outcome: Err(errno) });
                    }
                    let is_last_request = offset + 1 == self.count;
                    if is_last_request {
                        return Ok(ControlFlow::Break(()));
                    }
                }
                Content::Lost => return Err(AnswersLost),
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}
