//! Makes frames arrive at an interface of this machine. A switch never returns a frame to its sender.

use std::io;

use super::bpf::Program;
use super::bpf::assembly::{assemble, call, exit, set};

const CLONE_REDIRECT: i32 = 13;
const BPF_F_INGRESS: i32 = 1;

/// An eBPF program that injects frames into an interface's ingress path. It leaves nothing in the kernel when the process ends.
#[derive(Debug)]
pub struct Injector(Program);

impl Injector {
    /// Loads the frame-injecting eBPF program for the interface with this index. Needs `CAP_BPF` and `CAP_NET_ADMIN`.
    pub fn open(interface: u32) -> io::Result<Self> {
        let interface = interface.try_into().map_err(io::Error::other)?;
        let lines = [set(2, interface), set(3, BPF_F_INGRESS), call(CLONE_REDIRECT), exit()];
        Program::load(&assemble::<()>(&lines)).map(Self)
    }

    /// Injects a frame, which traverses all filters like a frame from the network.
    pub fn inject(&self, frame: &[u8]) -> io::Result<()> {
        match self.0.run(frame)? {
            error @ ..0 => Err(io::Error::from_raw_os_error(error.saturating_neg())),
            _ => Ok(()),
        }
    }
}
