//! systemd-networkd, which by default removes the addresses, routes and rules of other programs.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use config::text::{decode, shell_word};
use healthcheck::interface_index;
use status::{Code, Finding, Status};
use support::object::Object;

use super::{interfaces, value};
use crate::processes::directory_entries;

/// Where systemd-networkd looks for drop-ins, in order of precedence. `/lib` differs from `/usr/lib` on systems without a merged `/usr`.
const NETWORKD_PREFIXES: [&str; 5] = ["etc", "run", "usr/local/lib", "usr/lib", "lib"];

/// The settings that must be off, or networkd deletes foreign routes and rules. Source: networkd.conf(5).
const FOREIGN_ROUTES: [&str; 2] = ["ManageForeignRoutes", "ManageForeignRoutingPolicyRules"];

pub(super) fn findings(status: &Status) -> Vec<Finding> {
    let mut findings: Vec<_> = interfaces(status).into_iter().filter_map(removed_addresses).collect();
    if status.vips.iter().any(|vip| vip.has_routes) && !keeps_routes(Path::new("/")) {
        findings.push(removed_routes());
    }
    findings
}

fn removed_routes() -> Finding {
    const DIRECTORY: &str = "/etc/systemd/networkd.conf.d";
    let [routes, rules] = FOREIGN_ROUTES;
    let what = format!(
        "systemd-networkd deletes the routes and rules of VIPs, unless networkd.conf has {routes}=no and \
         {rules}=no"
    );
    // A reload does not read networkd.conf.
    let command = format!(
        "mkdir -p {DIRECTORY} && printf '[Network]\\n{routes}=no\\n{rules}=no\\n' > {DIRECTORY}/lvsd.conf && systemctl restart systemd-networkd"
    );
    Code::NetworkdRemovesRoutes.finding("program systemd-networkd", what, command)
}

/// Whether `networkd.conf` and its drop-ins below `root` make systemd-networkd keep the routes and rules of other programs.
fn keeps_routes(root: &Path) -> bool {
    let mut candidates =
        NETWORKD_PREFIXES.iter().map(|prefix| root.join(prefix).join("systemd/networkd.conf"));
    let main_file = candidates.find(|file| file.exists()).unwrap_or_default();
    let text = settings(root, &main_file, "systemd/networkd.conf.d");
    let is_off =
        |key| matches!(value(&text, &format!("{key}=")), Some("no" | "n" | "false" | "f" | "off" | "0"));
    FOREIGN_ROUTES.into_iter().all(is_off)
}

/// Reports an interface from which systemd-networkd would remove the VIPs. Source: systemd.network(5), `KeepConfiguration=`.
fn removed_addresses(interface: &str) -> Option<Finding> {
    let index = interface_index(interface).ok()?;
    let link = fs::read_to_string(format!("/run/systemd/netif/links/{index}")).ok()?;
    let network_file = Path::new(value(&link, "NETWORK_FILE=")?);
    if keeps_addresses(Path::new("/"), network_file) {
        return None;
    }

    let etc_directory = Path::new("/etc").join(drop_in_directory(network_file));
    let command = format!(
        "mkdir -p {0} && printf '[Network]\\nKeepConfiguration=static\\n' > {0}/lvsd.conf && networkctl reload",
        shell_word(&etc_directory.to_string_lossy())
    );
    let what = "systemd-networkd manages the interface without KeepConfiguration, so it removes the VIPs when \
                it restarts";
    Some(Code::NetworkdRemovesVips.finding(Object::Interface(interface.to_string()), what, command))
}

/// The directory with the drop-ins of a `.network` file, relative to each of [`NETWORKD_PREFIXES`].
fn drop_in_directory(network_file: &Path) -> String {
    format!("systemd/network/{}.d", network_file.file_name().unwrap_or_default().display())
}

/// Whether a `.network` file and its drop-ins below `root` make systemd-networkd keep the addresses of other programs.
fn keeps_addresses(root: &Path, network_file: &Path) -> bool {
    let text = settings(root, network_file, &drop_in_directory(network_file));
    matches!(value(&text, "KeepConfiguration="), Some("static" | "yes" | "true" | "on" | "1"))
}

/// The text of a file and of its drop-ins below `root`, without blanks.
fn settings(root: &Path, main_file: &Path, drop_in_directory: &str) -> String {
    // Drop-ins apply in the order of their names. Of several with one name, networkd reads only the first.
    let mut drop_ins = BTreeMap::new();
    for prefix in NETWORKD_PREFIXES {
        for path in directory_entries(root.join(prefix).join(drop_in_directory)) {
            if path.extension().is_some_and(|extension| extension == "conf") {
                let name = path.file_name().unwrap_or_default().to_owned();
                drop_ins.entry(name).or_insert(path);
            }
        }
    }

    // The last setting counts, so the drop-ins follow the main file.
    let files = [main_file].into_iter().chain(drop_ins.values().map(PathBuf::as_path));
    let contents = files.filter_map(|file| fs::read(file).ok());
    let texts: Vec<_> = contents.map(|bytes| decode(&bytes).into_owned()).collect();
    texts.join("\n").replace(' ', "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networkd_drop_ins_apply_by_name_and_hide_each_other() {
        let root = tempfile::tempdir().unwrap();
        let network_file = root.path().join("eth0.network");
        let keeps_after_adding = |prefix: &str, name: &str, setting: &str| {
            let directory = root.path().join(prefix).join("systemd/network/eth0.network.d");
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join(name), format!("[Network]\n{setting}\n")).unwrap();
            keeps_addresses(root.path(), &network_file)
        };
        assert!(keeps_after_adding("usr/lib", "20.conf", "KeepConfiguration=static"));
        assert!(keeps_after_adding("etc", "10.conf", "KeepConfiguration=no"), "the later name wins");
        assert!(!keeps_after_adding("run", "20.conf", ""), "the drop-in in /usr/lib is hidden");
        assert!(keeps_after_adding("usr/local/lib", "30.conf", "KeepConfiguration=yes"));
    }
}
