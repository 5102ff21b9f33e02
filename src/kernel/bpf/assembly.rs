//! The instructions of eBPF that lvsd uses (RFC 9669).
//!
//! r0 holds return values, r1 to r5 hold arguments and are clobbered by calls, and r10 is the frame pointer.

use std::os::fd::{AsRawFd, BorrowedFd};

/// `struct bpf_insn` in the kernel's `include/uapi/linux/bpf.h`.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kernel) struct Instruction {
    code: u8,
    /// The destination register in the low four bits, the source register in the high four bits.
    registers: u8,
    /// The offset of a memory access in bytes, or of a jump in instructions.
    offset: i16,
    immediate: i32,
}

/// A line of eBPF assembly. `L` is the type of the jump labels.
#[derive(Clone, Copy, Debug)]
pub(in crate::kernel) enum Line<L> {
    Label(L),
    Do(Instruction),
    Jump(Instruction, L),
}

/// Resolves labels to forward jump offsets. A missing label yields an offset that the kernel's verifier rejects.
pub(in crate::kernel) fn assemble<L: Copy + PartialEq>(lines: &[Line<L>]) -> Vec<Instruction> {
    let distance = |rest: &[Line<L>], to: L| {
        let end = rest.iter().position(|line| matches!(line, Line::Label(label) if *label == to))?;
        rest.iter().take(end).filter(|line| !matches!(line, Line::Label(_))).count().try_into().ok()
    };
    let instruction = |(line, next): (&Line<L>, usize)| match *line {
        Line::Label(_) => None,
        Line::Do(instruction) => Some(instruction),
        Line::Jump(jump, to) => {
            Some(Instruction { offset: distance(lines.get(next..)?, to).unwrap_or(i16::MAX), ..jump })
        }
    };
    lines.iter().zip(1..).filter_map(instruction).collect()
}

const fn instruction(code: u8, to: u8, from: u8, offset: i16, immediate: i32) -> Instruction {
    Instruction { code, registers: to | from << 4, offset, immediate }
}

/// Defines a function for each eBPF instruction.
macro_rules! lines {
    ($($(#[$doc:meta])* $name:ident($($argument:ident: $type:ty),*) = $kind:ident($($field:expr),*) $(, $label:ident)?;)*) => {$(
        $(#[$doc])*
        pub(in crate::kernel) const fn $name<L>($($argument: $type),*) -> Line<L> {
            Line::$kind(instruction($($field),*) $(, $label)?)
        }
    )*};
}

lines! {
    copy(to: u8, from: u8) = Do(0xbf, to, from, 0, 0);
    set(to: u8, value: i32) = Do(0xb7, to, 0, 0, value);
    add(to: u8, value: i32) = Do(0x07, to, 0, 0, value);
    and(to: u8, value: i32) = Do(0x57, to, 0, 0, value);
    load_u8(to: u8, from: u8, offset: i16) = Do(0x71, to, from, offset, 0);
    load_u32(to: u8, from: u8, offset: i16) = Do(0x61, to, from, offset, 0);
    load_u64(to: u8, from: u8, offset: i16) = Do(0x79, to, from, offset, 0);
    store_u32(to: u8, offset: i16, from: u8) = Do(0x63, to, from, offset, 0);
    store_u64(to: u8, offset: i16, from: u8) = Do(0x7b, to, from, offset, 0);
    write_u32(to: u8, offset: i16, value: i32) = Do(0x62, to, 0, offset, value);
    write_u64(to: u8, offset: i16, value: i32) = Do(0x7a, to, 0, offset, value);
    call(helper: i32) = Do(0x85, 0, 0, 0, helper);
    exit() = Do(0x95, 0, 0, 0, 0);
    jump(next: L) = Jump(0x05, 0, 0, 0, 0), next;
    jump_if_equal(register: u8, value: i32, next: L) = Jump(0x15, register, 0, 0, value), next;
    jump_unless_equal(register: u8, value: i32, next: L) = Jump(0x55, register, 0, 0, value), next;
    /// Jumps if two registers are equal.
    jump_if_same(register: u8, other: u8, next: L) = Jump(0x1d, register, other, 0, 0), next;
    /// Jumps if two registers differ.
    jump_if_different(register: u8, other: u8, next: L) = Jump(0x5d, register, other, 0, 0), next;
    /// Jumps if `register` is less than `other`, compared as unsigned numbers.
    jump_if_less(register: u8, other: u8, next: L) = Jump(0xad, register, other, 0, 0), next;
}

/// Loads the address of a BPF map, which takes two instructions. The source register 1 marks a file descriptor.
pub(in crate::kernel) fn load_map<L>(to: u8, map: BorrowedFd<'_>) -> [Line<L>; 2] {
    [instruction(0x18, to, 1, 0, map.as_raw_fd()), instruction(0, 0, 0, 0, 0)].map(Line::Do)
}
