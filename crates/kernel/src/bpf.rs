//! Loads the eBPF objects that `scripts/bpf` compiles from the C files in `bpf/`.
//!
//! aya parses and links the objects, and provides the maps. Its `EbpfLoader` is not used, because it always parses the kernel's BTF:
//! more than 4 MB that these programs do not need.
//!
//! The objects are committed, so that `cargo build` needs no clang. `scripts/bpf --check` compares them with their source.

#![expect(
    unsafe_code,
    reason = "aya loads programs only through `EbpfLoader`, and cannot map arrays into memory"
)]

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::{AtomicU16, AtomicU64};

use aya::maps::{Map, MapData, MapError};
use aya_obj::generated::{BPF_F_BEFORE, BPF_F_MMAPABLE, bpf_attr, bpf_cmd, bpf_prog_type};
use nix::errno::Errno;
use nix::libc;
use nix::sys::mman::{MapFlags, ProtFlags, mmap};
use nix::sys::resource::{RLIM_INFINITY, Resource, setrlimit};

/// The name of the BPF array whose only value has the global variables of an object.
pub(super) const GLOBALS: &str = ".bss";

/// An ELF file with eBPF programs and the definitions of their maps.
#[derive(Debug)]
pub(super) struct Object(aya_obj::Object);

impl Object {
    pub(super) fn parse(elf: &[u8]) -> io::Result<Self> {
        let mut object = aya_obj::Object::parse(elf).map_err(io::Error::other)?;
        if let Some(aya_obj::Map::Legacy(globals)) = object.maps.get_mut(GLOBALS) {
            globals.def.map_flags |= BPF_F_MMAPABLE;
        }
        Ok(Self(object))
    }

    pub(super) fn create_map(&self, name: &str) -> io::Result<MapData> {
        // Kernels before 5.11 count maps and programs as locked memory. If the limit cannot be raised, it may still be high enough.
        let _ = setrlimit(Resource::RLIMIT_MEMLOCK, RLIM_INFINITY, RLIM_INFINITY);
        MapData::create(self.definition(name)?.clone(), name, None).map_err(io_error)
    }

    /// Opens the map that is pinned under its name in `directory`. Fails if it does not match its definition.
    pub(super) fn open_map(&self, directory: &Path, name: &str) -> io::Result<MapData> {
        let map = MapData::from_pin(directory.join(name)).map_err(io_error)?;
        let found = map.info().map_err(io_error)?;
        let wanted = self.definition(name)?;
        let matches = found.map_type().is_ok_and(|kind| kind as u32 == wanted.map_type())
            && found.key_size() == wanted.key_size()
            && found.value_size() == wanted.value_size()
            && found.max_entries() == wanted.max_entries()
            && found.map_flags() == wanted.map_flags();
        if matches { Ok(map) } else { Err(io::Error::other("it is a map of another type")) }
    }

    /// Makes the programs use these maps, which must stay open until the programs are loaded.
    pub(super) fn link(&mut self, maps: &[(&str, &MapData)]) -> io::Result<()> {
        let definitions = std::mem::take(&mut self.0.maps);
        let maps = maps
            .iter()
            .filter_map(|&(name, map)| Some((name, map.fd().as_fd().as_raw_fd(), definitions.get(name)?)));
        let code_sections = self.0.functions.keys().map(|(section, _)| *section).collect();
        self.0.relocate_maps(maps, &code_sections).map_err(io::Error::other)?;
        self.0.relocate_calls(&code_sections).map_err(io::Error::other)
    }

    /// Loads a program of a [linked](Self::link) object into the kernel.
    pub(super) fn load(&self, name: &str) -> io::Result<Program> {
        let function =
            self.0.programs.get(name).and_then(|program| self.0.functions.get(&program.function_key()));
        let instructions = &function.ok_or(io::ErrorKind::NotFound)?.instructions;
        let mut attributes = NO_ATTRIBUTES;
        attributes.__bindgen_anon_3.prog_type = bpf_prog_type::BPF_PROG_TYPE_SCHED_CLS as u32;
        attributes.__bindgen_anon_3.insn_cnt = instructions.len().try_into().map_err(io::Error::other)?;
        attributes.__bindgen_anon_3.insns = address(instructions.as_ptr());
        attributes.__bindgen_anon_3.license = address(self.0.license.as_ptr());
        // SAFETY: the instructions have the given number, and the licence is a C string. Nothing else owns the new descriptor.
        Program::new(unsafe { OwnedFd::from_raw_fd(call(bpf_cmd::BPF_PROG_LOAD, &mut attributes)?) })
    }

    fn definition(&self, name: &str) -> io::Result<&aya_obj::Map> {
        Ok(self.0.maps.get(name).ok_or(io::ErrorKind::NotFound)?)
    }
}

/// Converts a map to one of aya's types for hash tables and arrays. Fails if its keys or values have other sizes.
pub(super) fn typed<T: TryFrom<Map, Error = MapError>>(map: MapData) -> io::Result<T> {
    Map::from_map_data(map).and_then(T::try_from).map_err(io_error)
}

/// Keeps the errno of a failed operation on a map.
pub(super) fn io_error(error: MapError) -> io::Error {
    match error {
        MapError::CreateError { io_error, .. } => io_error,
        MapError::SyscallError(error) => error.io_error,
        error => io::Error::other(error),
    }
}

/// A type that this process can share with eBPF programs.
///
/// # Safety
///
/// The type must be an atomic integer.
pub(super) unsafe trait Word {}
// SAFETY: it is an atomic integer.
unsafe impl Word for AtomicU16 {}
// SAFETY: it is an atomic integer.
unsafe impl Word for AtomicU64 {}

/// Maps the values of a BPF array into the memory of this process, where they stay until it ends.
pub(super) fn share<T: Word>(array: &MapData) -> io::Result<&'static [T]> {
    let layout = array.info().map_err(io_error)?;
    let bytes = layout.max_entries() as usize * layout.value_size() as usize;
    let length = bytes.try_into().map_err(io::Error::other)?;
    let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
    // SAFETY: the kernel chooses an address that nothing uses.
    let memory = unsafe { mmap(None, length, access, MapFlags::MAP_SHARED, array.fd(), 0)? };
    // SAFETY: the mapping has this length, begins at a page, and is never removed. Any bytes are a valid `Word`.
    Ok(unsafe { std::slice::from_raw_parts(memory.as_ptr().cast(), bytes / size_of::<T>()) })
}

/// An eBPF program for the classifier of `tc`.
#[derive(Debug)]
pub(super) struct Program {
    fd: OwnedFd,
    /// The kernel's ID of the eBPF program.
    pub(super) id: u32,
}

impl Program {
    fn new(fd: OwnedFd) -> io::Result<Self> {
        let [_type, id] = info(&fd)?;
        Ok(Self { fd, id })
    }

    /// Runs the program once on an Ethernet frame, and returns its return value.
    pub(super) fn run(&self, frame: &[u8]) -> io::Result<i32> {
        let mut attributes = NO_ATTRIBUTES;
        attributes.test.prog_fd = self.number();
        attributes.test.data_size_in = frame.len().try_into().map_err(io::Error::other)?;
        attributes.test.data_in = address(frame.as_ptr());
        // SAFETY: the frame has the given length, and all fields of the attributes are initialised integers.
        unsafe {
            call(bpf_cmd::BPF_PROG_TEST_RUN, &mut attributes).map(|_| attributes.test.retval.cast_signed())
        }
    }

    pub(super) fn number(&self) -> u32 {
        self.fd.as_raw_fd().unsigned_abs()
    }
}

/// The IDs of the eBPF programs at a tcx hook, in the order in which they run. `attach_type` is a value of `enum bpf_attach_type`. aya's
/// `query_tcx` also opens the programs, which needs `CAP_SYS_ADMIN`.
pub(super) fn query(interface: u32, attach_type: u32) -> io::Result<Vec<u32>> {
    /// `BPF_MPROG_MAX`
    const MAX_PROGRAMS: u32 = 64;
    let mut ids = vec![0_u32; MAX_PROGRAMS as usize];
    let mut attributes = NO_ATTRIBUTES;
    attributes.query.__bindgen_anon_1.target_ifindex = interface;
    attributes.query.attach_type = attach_type;
    attributes.query.prog_ids = address(ids.as_mut_ptr());
    attributes.query.__bindgen_anon_2.count = MAX_PROGRAMS;
    // SAFETY: the buffer is writable, and has the given length. All fields of the attributes are initialised integers.
    let count = unsafe {
        call(bpf_cmd::BPF_PROG_QUERY, &mut attributes).map(|_| attributes.query.__bindgen_anon_2.count)?
    };
    ids.truncate(count as usize);
    Ok(ids)
}

/// The attachment of a program to a tcx hook. It lasts while a process has it open, or while it is pinned.
#[derive(Debug)]
pub(super) struct Link(OwnedFd);

impl Link {
    /// Attaches the program before all others.
    pub(super) fn create(program: &Program, interface: u32, attach_type: u32) -> io::Result<Self> {
        let mut attributes = NO_ATTRIBUTES;
        attributes.link_create.__bindgen_anon_1.prog_fd = program.number();
        attributes.link_create.__bindgen_anon_2.target_ifindex = interface;
        attributes.link_create.attach_type = attach_type;
        attributes.link_create.flags = BPF_F_BEFORE;
        // SAFETY: the attributes contain no address. Nothing else owns the new descriptor.
        Ok(Self(unsafe { OwnedFd::from_raw_fd(call(bpf_cmd::BPF_LINK_CREATE, &mut attributes)?) }))
    }

    pub(super) fn open(pin: &Path) -> io::Result<Self> {
        let path = CString::new(pin.as_os_str().as_bytes())?;
        let mut attributes = NO_ATTRIBUTES;
        attributes.__bindgen_anon_4.pathname = address(path.as_ptr());
        // SAFETY: the path is a C string. Nothing else owns the new descriptor.
        Ok(Self(unsafe { OwnedFd::from_raw_fd(call(bpf_cmd::BPF_OBJ_GET, &mut attributes)?) }))
    }

    pub(super) fn pin(&self, pin: &Path) -> io::Result<()> {
        let path = CString::new(pin.as_os_str().as_bytes())?;
        let mut attributes = NO_ATTRIBUTES;
        attributes.__bindgen_anon_4.pathname = address(path.as_ptr());
        attributes.__bindgen_anon_4.bpf_fd = self.0.as_raw_fd().unsigned_abs();
        // SAFETY: the path is a C string.
        unsafe { call(bpf_cmd::BPF_OBJ_PIN, &mut attributes).map(drop) }
    }

    /// The ID of the attached program.
    pub(super) fn program(&self) -> io::Result<u32> {
        let [_type, _id, program] = info(&self.0)?;
        Ok(program)
    }

    pub(super) fn update(&self, program: &Program) -> io::Result<()> {
        let mut attributes = NO_ATTRIBUTES;
        attributes.link_update.link_fd = self.0.as_raw_fd().unsigned_abs();
        attributes.link_update.__bindgen_anon_1.new_prog_fd = program.number();
        // SAFETY: the attributes contain no address.
        unsafe { call(bpf_cmd::BPF_LINK_UPDATE, &mut attributes).map(drop) }
    }

    /// Takes effect at once, unlike the removal of the last pin.
    pub(super) fn detach(self) -> io::Result<()> {
        let mut attributes = NO_ATTRIBUTES;
        attributes.link_detach.link_fd = self.0.as_raw_fd().unsigned_abs();
        // SAFETY: the attributes contain no address.
        unsafe { call(bpf_cmd::BPF_LINK_DETACH, &mut attributes).map(drop) }
    }
}

/// The first fields of `struct bpf_prog_info` or `struct bpf_link_info`.
fn info<const N: usize>(fd: &OwnedFd) -> io::Result<[u32; N]> {
    let mut fields = [0_u32; N];
    let mut attributes = NO_ATTRIBUTES;
    attributes.info.bpf_fd = fd.as_raw_fd().unsigned_abs();
    attributes.info.info_len = size_of_val(&fields).try_into().map_err(io::Error::other)?;
    attributes.info.info = address(&raw mut fields);
    // SAFETY: the buffer is writable, has the given length, and contains no address.
    unsafe { call(bpf_cmd::BPF_OBJ_GET_INFO_BY_FD, &mut attributes)? };
    Ok(fields)
}

// SAFETY: the union contains only integers.
const NO_ATTRIBUTES: bpf_attr = unsafe { std::mem::zeroed() };

/// The `bpf` system call.
///
/// # Safety
///
/// Each address in `attributes` must be valid for what the command reads or writes there.
unsafe fn call(command: bpf_cmd, attributes: &mut bpf_attr) -> io::Result<i32> {
    // SAFETY: the attributes are writable and have the given size. The caller guarantees their addresses.
    let result = unsafe { libc::syscall(libc::SYS_bpf, command as u32, attributes, size_of::<bpf_attr>()) };
    Errno::result(result)?.try_into().map_err(io::Error::other)
}

fn address<T>(pointer: *const T) -> u64 {
    pointer.expose_provenance() as u64
}
