//! `ftp`: the data connections of FTP by NAT.

use ipvs::{Forward, Protocol};

use super::VirtualService;
use crate::reading::section::Section;
use crate::reading::value;
use crate::report::Reported;

const CONTROL_PORT: u16 = 21;

/// Reads `ftp` of an otherwise complete service, and warns if a service seems to lack the key.
pub(super) fn read(section: &Section<'_>, service: &VirtualService) -> Result<bool, Reported> {
    let ports = &service.ports;
    let has_one_port = ports.protocols == [Protocol::Tcp] && ports.first() != 0 && !ports.has_several();
    let is_direct = service
        .servers()
        .any(|(_, destination)| matches!(destination.forward, Forward::Route | Forward::Tunnel(_)));
    let Some(ftp) = section.optional_at("ftp", value::boolean)? else {
        if has_one_port && ports.first() == CONTROL_PORT && !is_direct {
            let what = "active and passive transfers of FTP use further connections, which this service does not translate";
            let help = "add ftp = true, or write ftp = false if this is not FTP or if the module ip_vs_ftp \
                        translates them";
            section.problems.warn(section.key_or_table_span("port"), what, help);
        }
        return Ok(false);
    };

    if ftp.value && is_direct {
        let help = "remove it, and list the passive ports, as in port = [21, \"30000-30999\"] with persistent = \
                    \"10m\"";
        return Err(section.problems.add(ftp.span, "`ftp` works only with NAT", help));
    }
    if ftp.value && !has_one_port {
        let help = "write port = 21; lvsd finds the ports of transfers by itself";
        return Err(section.problems.add(ftp.span, "`ftp` needs a service with one TCP port", help));
    }
    Ok(ftp.value)
}
