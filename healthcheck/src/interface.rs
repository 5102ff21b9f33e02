//! Finds a network interface by its name.

use nix::errno::Errno;
use nix::net::if_::if_nametoindex;
use nix::sys::socket::sockopt::BindToDevice;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, setsockopt, socket};

/// Returns the index of the interface with this name or alternative name.
///
/// For an unknown name, `if_nametoindex` alone would wait while the kernel runs `modprobe` up to twice (`dev_load` in
/// `net/core/dev_ioctl.c`). Binding a socket looks the name up without loading a module.
///
/// # Errors
///
/// `ENODEV` if no interface has the name, or the error of opening a socket.
pub fn interface_index(name: &str) -> nix::Result<u32> {
    let socket = socket(AddressFamily::Inet, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None)?;
    match setsockopt(&socket, BindToDevice, &name.into()) {
        Err(Errno::ENODEV) => Err(Errno::ENODEV),
        // Other errors say nothing about the name: before Linux 5.7, binding needs `CAP_NET_RAW`.
        _ => if_nametoindex(name),
    }
}
