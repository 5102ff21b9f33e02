//! Limits that all network namespaces share.

use std::fs;

/// A sysctl of the whole kernel, which gets its former value when this is dropped.
pub struct Limit(String, String);

impl Limit {
    pub fn set(name: &str, value: usize) -> Self {
        let path = format!("/proc/sys/net/{name}");
        let former = fs::read_to_string(&path).unwrap();
        fs::write(&path, value.to_string()).unwrap();
        Self(path, former)
    }
}

impl Drop for Limit {
    fn drop(&mut self) {
        drop(fs::write(&self.0, &self.1));
    }
}
