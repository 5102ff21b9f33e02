//! Uses the tcx hooks of `eth0` as another program would. The tools of Debian 12 cannot. The numbers are from `linux/bpf.h`.

#![expect(unsafe_code, reason = "nix lacks the system call `bpf`")]

use harness::network::Node;
use nix::libc;
use nix::net::if_::if_nametoindex;

const BPF_PROG_LOAD: u32 = 5;
const BPF_PROG_ATTACH: u32 = 8;
const BPF_PROG_QUERY: u32 = 16;
const BPF_PROG_TYPE_SCHED_CLS: u64 = 3;
const BPF_TCX_INGRESS: u32 = 46;
const BPF_TCX_EGRESS: u32 = 47;
const BPF_F_BEFORE: u32 = 8;

/// The number of programs at the ingress hook. `None` if the kernel has no tcx.
pub(super) fn count(node: &Node) -> Option<u32> {
    node.enter(|| {
        let mut attributes = [0_u32; 16];
        attributes[0] = if_nametoindex("eth0").unwrap();
        attributes[1] = BPF_TCX_INGRESS;
        // SAFETY: the attributes contain no address, and have room for all results.
        unsafe { bpf(BPF_PROG_QUERY, &mut attributes) }.map(|_| attributes[6])
    })
}

/// Attaches a program that accepts each packet, so that no later filter runs.
pub(super) fn attach_first(node: &Node) {
    // `r0 = TCX_PASS; exit`
    let instructions = [0xb7_u64, 0x95];
    let mut load = [BPF_PROG_TYPE_SCHED_CLS | 2 << 32, instructions.as_ptr() as u64, c"GPL".as_ptr() as u64];
    // SAFETY: there are two instructions, and the licence is a C string.
    let program = unsafe { bpf(BPF_PROG_LOAD, &mut load) }.unwrap();
    for hook in [BPF_TCX_INGRESS, BPF_TCX_EGRESS] {
        node.enter(|| {
            let mut attach = [if_nametoindex("eth0").unwrap(), program, hook, BPF_F_BEFORE];
            // SAFETY: the attributes contain no address.
            unsafe { bpf(BPF_PROG_ATTACH, &mut attach) }
                .expect("a kernel with tcx, such as LVSD_LAB_KERNEL=6.12");
        });
    }
}

/// # Safety
///
/// Each address in `attributes` must be valid for the command.
unsafe fn bpf<T>(command: u32, attributes: &mut [T]) -> Option<u32> {
    let size = size_of_val(attributes);
    // SAFETY: the attributes are writable, and have this size.
    unsafe { libc::syscall(libc::SYS_bpf, command, attributes.as_mut_ptr(), size) }.try_into().ok()
}
