//! The kernel modules that decide whether `ftp = true` works. The kernel does not load them by itself, and lvsd's unit may not.

use std::path::Path;

use config::VirtualService;

#[derive(Clone, Copy, Debug, Default)]
pub struct FtpModules {
    lacks_nf_nat_ftp: bool,
    has_ip_vs_ftp: bool,
}

impl FtpModules {
    #[must_use]
    pub fn read() -> Self {
        let has = |name| Path::new("/sys/module").join(name).exists();
        // A built-in `nf_nat_ftp` has no directory, but the helper on which it depends has one, without `initstate`.
        let is_built_in = || has("nf_conntrack_ftp") && !has("nf_conntrack_ftp/initstate");
        Self { lacks_nf_nat_ftp: !has("nf_nat_ftp") && !is_built_in(), has_ip_vs_ftp: has("ip_vs_ftp") }
    }

    /// Why the transfers of a service fail on this machine, and the command that corrects it.
    #[must_use]
    pub fn obstacle(self, service: &VirtualService) -> Option<(&'static str, &'static str)> {
        if service.ftp && self.lacks_nf_nat_ftp {
            Some((
                "active and passive transfers of FTP need the kernel module nf_nat_ftp, which is not loaded",
                "modprobe nf_nat_ftp && echo nf_nat_ftp >/etc/modules-load.d/lvsd-ftp.conf",
            ))
        } else if service.ftp && service.source_nat && service.ports.first() == 21 && self.has_ip_vs_ftp {
            Some((
                "the kernel module ip_vs_ftp breaks passive transfers of FTP with `source_nat`",
                "rmmod ip_vs_ftp",
            ))
        } else {
            None
        }
    }
}
