//! `lvsd run`.

use std::env;
use std::io;
use std::path::Path;
use std::process::ExitCode;

use anyhow::anyhow;

use super::{DEFAULT_CONFIG, colour, file_error, this_node};
use crate::cluster;
use crate::config::Config;
use crate::config::text::shell_word;
use crate::daemon::{self, Options};
use crate::reconcile::state::Store;
use crate::support::log;

/// The exit status if there is no configuration file, so that systemd does not restart the daemon: `EX_CONFIG` of `sysexits.h`.
const NO_CONFIG: u8 = 78;

const EXAMPLE: &str = include_str!("../../configs/minimal.toml");

/// The environment variable with the effect of `--adopt`. `lvsd migrate` sets it for all starts by systemd until the next boot.
pub(super) const ADOPT_VARIABLE: &str = "LVSD_ADOPT";

pub(super) fn should_adopt() -> bool {
    env::var_os(ADOPT_VARIABLE).is_some()
}

pub(super) fn run(config: &Path, options: &Options) -> anyhow::Result<ExitCode> {
    log::start(colour(&io::stderr()));
    let directory = Store::default_directory();
    let store = Store::open(&directory)?;
    let is_missing = matches!(config.try_exists(), Ok(false));
    let loaded = if is_missing {
        Err(anyhow!("there is no configuration file {}", config.display()))
    } else {
        Config::load_for(&this_node(options.node.as_deref()), config)
            .map_err(|report| file_error(config, &report))
    };
    let Err(error) = loaded.and_then(|config| daemon::run(config, store, options)) else {
        return Ok(ExitCode::SUCCESS);
    };
    // No VIP may stay without a lease, whatever the error is.
    let released = Store::open(&directory).map_err(Into::into);
    let vips_are_left = match released.and_then(|store| cluster::release_expired_vips(&store)) {
        Ok(released) => !released.expiring.is_empty(),
        Err(error) => {
            tracing::error!("{error:#}");
            true
        }
    };
    // `NO_CONFIG` stops systemd from restarting the daemon, so avoid it while the next start still has VIPs to release.
    if is_missing && !vips_are_left {
        log::print_error(&format!("{error:#}\n\n{}", first_steps(config)));
        return Ok(ExitCode::from(NO_CONFIG));
    }
    Err(error)
}

/// Explains how to write the file at `path`, which does not exist.
fn first_steps(path: &Path) -> String {
    let (argument, start) = if path == Path::new(DEFAULT_CONFIG) {
        (String::new(), "systemctl start lvsd".to_owned())
    } else {
        let path = path.to_string_lossy();
        let path = shell_word(&path);
        (format!(" {path}"), format!("lvsd run -c {path}"))
    };
    format!(
        "Create it with your own interface and addresses, for example:

{EXAMPLE}
Then run:

lvsd check{argument}    # finds mistakes in the file
lvsd plan{argument}     # prints what lvsd would change
{start}

More examples are in /usr/share/doc/lvsd/examples/.",
    )
}
