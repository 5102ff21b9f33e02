//! Makes frames arrive at an interface of this machine. A switch never returns a frame to its sender.

use std::io;

use aya::maps::Array;

use super::bpf::{self, GLOBALS, Object, Program};

/// An eBPF program that injects frames into an interface's ingress path. It leaves nothing in the kernel when the process ends.
#[derive(Debug)]
pub struct Injector(Program);

impl Injector {
    /// Loads the frame-injecting eBPF program for the interface with this index. Needs `CAP_BPF` and `CAP_NET_ADMIN`.
    pub fn open(interface: u32) -> io::Result<Self> {
        let mut object = Object::parse(aya::include_bytes_aligned!("bpf/injector.o"))?;
        let globals = object.create_map(GLOBALS)?;
        object.link(&[(GLOBALS, &globals)])?;
        let mut globals: Array<_, u32> = bpf::typed(globals)?;
        globals.set(0, &interface, 0).map_err(bpf::io_error)?;
        object.load("inject").map(Self)
    }

    /// Injects a frame, which traverses all filters like a frame from the network.
    pub fn inject(&self, frame: &[u8]) -> io::Result<()> {
        match self.0.run(frame)? {
            error @ ..0 => Err(io::Error::from_raw_os_error(error.saturating_neg())),
            _ => Ok(()),
        }
    }
}
