//! The `bpf` system call, for maps and programs.

#![expect(unsafe_code, reason = "libraries for eBPF only load ELF files, which a C compiler has to create")]

pub(super) mod assembly;

use std::cell::Cell;
use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::AtomicU64;

use nix::libc;
use nix::sys::mman::{MapFlags, ProtFlags, mmap};
use nix::sys::resource::{RLIM_INFINITY, Resource, setrlimit};

use assembly::Instruction;

/// A command of the `bpf` system call, as the kernel's `include/uapi/linux/bpf.h` numbers it.
#[derive(Clone, Copy, Debug)]
#[repr(i32)]
enum Command {
    MapCreate = 0,
    MapLookupElem = 1,
    MapUpdateElem = 2,
    MapDeleteElem = 3,
    MapGetNextKey = 4,
    ProgLoad = 5,
    ObjPin = 6,
    ObjGet = 7,
    ProgTestRun = 10,
    ObjGetInfoByFd = 15,
    ProgQuery = 16,
}

/// Type, sizes and flags of a BPF map, in the order in which the kernel takes them.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MapKind {
    pub(super) kind: u32,
    pub(super) key_bytes: u32,
    pub(super) value_bytes: u32,
    pub(super) entries: u32,
    pub(super) flags: u32,
}

/// A BPF map with keys of `K` bytes and values of `V` bytes.
#[derive(Debug)]
pub(super) struct Map<const K: usize, const V: usize>(OwnedFd);

/// The attributes of the `bpf` commands that access a map entry.
#[repr(C)]
struct Entry {
    map: u32,
    padding: u32,
    key: u64,
    value: u64,
    flags: u64,
}

/// The attributes of `BPF_OBJ_PIN` and `BPF_OBJ_GET`.
#[repr(C)]
struct Name {
    path: u64,
    object: u32,
    flags: u32,
}

/// The attributes of `BPF_OBJ_GET_INFO_BY_FD`.
#[repr(C)]
struct Query {
    object: u32,
    bytes: u32,
    information: u64,
}

impl<const K: usize, const V: usize> Map<K, V> {
    /// Creates a BPF map. The key and value sizes in `kind` must be `K` and `V`.
    pub(super) fn create(kind: MapKind) -> io::Result<Self> {
        open(Command::MapCreate, &kind).map(Self)
    }

    /// Opens the BPF map that was [pinned](Self::pin) at `path`. Fails if the map does not match `kind`.
    pub(super) fn open_pinned(path: &Path, kind: MapKind) -> io::Result<Self> {
        let path = CString::new(path.as_os_str().as_bytes())?;
        let map = Self(open(Command::ObjGet, &Name { path: address(path.as_ptr()), object: 0, flags: 0 })?);
        // `struct bpf_map_info` begins with these fields, but has the map's id after its type.
        let [actual, _, key_bytes, value_bytes, entries, flags] = information(map.0.as_fd())?;
        let actual = MapKind { kind: actual, key_bytes, value_bytes, entries, flags };
        if actual == kind { Ok(map) } else { Err(io::Error::other("it is a map of another type")) }
    }

    /// Pins the map in the BPF file system, so that it outlives this process.
    pub(super) fn pin(&self, path: &Path) -> io::Result<()> {
        let path = CString::new(path.as_os_str().as_bytes())?;
        let name = Name { path: address(path.as_ptr()), object: number(self.0.as_fd()), flags: 0 };
        call(Command::ObjPin, &name).map(drop)
    }

    pub(super) fn get(&self, key: [u8; K]) -> io::Result<Option<[u8; V]>> {
        let mut value = [0; V];
        let to = address(&raw mut value);
        match self.call(Command::MapLookupElem, Some(&key), to) {
            Ok(()) => Ok(Some(value)),
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) fn keys(&self) -> io::Result<Vec<[u8; K]>> {
        let mut keys: Vec<[u8; K]> = Vec::new();
        loop {
            let mut next = [0; K];
            let to = address(&raw mut next);
            match self.call(Command::MapGetNextKey, keys.last(), to) {
                Ok(()) => keys.push(next),
                Err(error) if error.raw_os_error() == Some(libc::ENOENT) => return Ok(keys),
                Err(error) => return Err(error),
            }
        }
    }

    pub(super) fn insert(&self, key: [u8; K], value: [u8; V]) -> io::Result<()> {
        self.call(Command::MapUpdateElem, Some(&key), address(&raw const value))
    }

    pub(super) fn remove(&self, key: [u8; K]) -> io::Result<()> {
        self.call(Command::MapDeleteElem, Some(&key), 0)
    }

    fn call(&self, command: Command, key: Option<&[u8; K]>, value: u64) -> io::Result<()> {
        let map = number(self.0.as_fd());
        let key = key.map_or(0, |key| address(key));
        call(command, &Entry { map, padding: 0, key, value, flags: 0 }).map(drop)
    }
}

impl<const K: usize, const V: usize> AsFd for Map<K, V> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Map<4, 8> {
    /// Maps the values of a BPF array into the memory of this process, where they stay until it ends.
    pub(super) fn share(&self, entries: u32) -> io::Result<&'static [AtomicU64]> {
        let entries = entries as usize;
        let length = (entries * size_of::<AtomicU64>()).try_into().map_err(io::Error::other)?;
        let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
        // SAFETY: the kernel chooses an address that nothing uses.
        let memory = unsafe { mmap(None, length, access, MapFlags::MAP_SHARED, &self.0, 0)? };
        // SAFETY: the mapping has this length, begins at a page, and is never removed. The kernel reads and writes it only as
        // aligned words of this size.
        Ok(unsafe { std::slice::from_raw_parts(memory.as_ptr().cast(), entries) })
    }
}

/// An eBPF program for the classifier of `tc`.
#[derive(Debug)]
pub(super) struct Program {
    fd: OwnedFd,
    /// The kernel's ID of the eBPF program.
    pub(super) id: u32,
}

impl Program {
    pub(super) fn load(instructions: &[Instruction]) -> io::Result<Self> {
        #[repr(C)]
        struct Attributes {
            kind: u32,
            count: u32,
            instructions: u64,
            licence: u64,
        }
        let licence: &CStr = c"Dual MIT/GPL";
        let fd = open(
            Command::ProgLoad,
            &Attributes {
                // `BPF_PROG_TYPE_SCHED_CLS`
                kind: 3,
                count: instructions.len().try_into().map_err(io::Error::other)?,
                instructions: address(instructions.as_ptr()),
                licence: address(licence.as_ptr()),
            },
        )?;
        // The start of `struct bpf_prog_info`.
        let [_, id] = information(fd.as_fd())?;
        Ok(Self { fd, id })
    }

    /// Runs the program once on an Ethernet frame (`BPF_PROG_TEST_RUN`), and returns its return value.
    pub(super) fn run(&self, frame: &[u8]) -> io::Result<i32> {
        #[repr(C)]
        struct Attributes {
            program: u32,
            result: Cell<i32>,
            bytes: u32,
            bytes_out: Cell<u32>,
            frame: u64,
            frame_out: u64,
            repetitions: u32,
            duration: Cell<u32>,
        }
        let attributes = Attributes {
            program: self.number(),
            result: Cell::new(0),
            bytes: frame.len().try_into().map_err(io::Error::other)?,
            bytes_out: Cell::new(0),
            frame: address(frame.as_ptr()),
            frame_out: 0,
            repetitions: 1,
            duration: Cell::new(0),
        };
        call(Command::ProgTestRun, &attributes)?;
        Ok(attributes.result.get())
    }

    pub(super) fn number(&self) -> u32 {
        number(self.fd.as_fd())
    }
}

/// The number of eBPF programs at a hook of an interface. `attach_type` is a value of `enum bpf_attach_type`.
pub(super) fn count_programs(interface: u32, attach_type: u32) -> io::Result<u32> {
    #[repr(C)]
    #[derive(Default)]
    struct Attributes {
        interface: u32,
        attach_type: u32,
        query_flags: u32,
        attach_flags: Cell<u32>,
        ids: u64,
        count: Cell<u32>,
        padding: u32,
        arrays: [u64; 3],
        /// The kernel writes this field even if it lies beyond the given size of the attributes.
        revision: Cell<u64>,
    }
    let attributes = Attributes { interface, attach_type, ..Attributes::default() };
    call(Command::ProgQuery, &attributes)?;
    Ok(attributes.count.get())
}

/// The first fields of the kernel's information about a BPF map or program.
fn information<const N: usize>(object: BorrowedFd<'_>) -> io::Result<[u32; N]> {
    let mut fields = [0_u32; N];
    let bytes = size_of_val(&fields).try_into().map_err(io::Error::other)?;
    let query = Query { object: number(object), bytes, information: address(&raw mut fields) };
    call(Command::ObjGetInfoByFd, &query)?;
    Ok(fields)
}

/// Calls a `bpf` command that returns a file descriptor, which is close-on-exec.
fn open<T>(command: Command, attributes: &T) -> io::Result<OwnedFd> {
    // Kernels before 5.11 count maps and programs as locked memory. If the limit cannot be raised, it may still be high enough.
    let _ = setrlimit(Resource::RLIMIT_MEMLOCK, RLIM_INFINITY, RLIM_INFINITY);
    let fd = call(command, attributes)?;
    // SAFETY: the kernel has just opened the descriptor for this call, so nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// `attributes` must be the part of `union bpf_attr` that the command uses, up to a field after which all are zero.
fn call<T>(command: Command, attributes: &T) -> io::Result<i32> {
    // SAFETY: the kernel copies the attributes, and writes only to their `Cell` fields. All pointers in the attributes refer to memory that
    // outlives this call, and that has the length given by the attributes or by the map's `MapKind`.
    let result = unsafe { libc::syscall(libc::SYS_bpf, command as i32, attributes, size_of::<T>()) };
    match i32::try_from(result) {
        Ok(result @ 0..) => Ok(result),
        _ => Err(io::Error::last_os_error()),
    }
}

fn number(fd: BorrowedFd<'_>) -> u32 {
    fd.as_raw_fd().unsigned_abs()
}

fn address<T>(pointer: *const T) -> u64 {
    pointer.expose_provenance() as u64
}
