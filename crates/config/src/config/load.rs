//! Builds a `Config` from a file: calls the reader of each table, in the order in which the tables refer to each other.

use std::path::Path;

use failover::Role;
use healthcheck::Secret;

use super::{Config, size, witness};
use crate::diagnostic::Span;
use crate::files::cache::FileCache;
use crate::files::directory::Directory;
use crate::reading::secret::Purpose;
use crate::reading::section::Section;
use crate::reading::source;
use crate::report::{Problems, Report, Reported};
use crate::tables::monitor::MonitorContext;
use crate::tables::service::discovered::Discovered;
use crate::tables::service::pool::{RealserverReader, Sources};
use crate::tables::{FILE, alert, cluster, host, node, service, status_page, sync, vip};
use crate::text;

impl Config {
    /// Reads and validates a configuration file, with all the secret files that it names.
    pub fn load(path: &Path) -> Result<Self, Report> {
        Self::load_for(&Purpose::Any, path)
    }

    /// Reads and validates a configuration file, with only the secret files that `purpose` needs.
    pub fn load_for(purpose: &Purpose, path: &Path) -> Result<Self, Report> {
        Self::parse_for(purpose, path, &source::read(path)?)
    }

    /// Parses the content of the file at `path`, without looking up realservers.
    pub fn parse(path: &Path, bytes: &[u8]) -> Result<Self, Report> {
        Self::parse_for(&Purpose::Any, path, bytes)
    }

    /// Parses the content of a file, and reads only the secrets that this purpose needs.
    pub fn parse_for(purpose: &Purpose, path: &Path, bytes: &[u8]) -> Result<Self, Report> {
        Self::parse_with(purpose, path, bytes, &Discovered::new(), &FileCache::default())
    }

    /// Parses the stored text again with newly discovered realservers. Other files come from the cache, not from the disk.
    pub fn with_discovered(&self, discovered: &Discovered) -> Result<Self, Report> {
        Self::parse_with(&self.purpose, &self.path, self.text.expose(), discovered, &self.files)
    }

    fn parse_with(
        purpose: &Purpose,
        path: &Path,
        bytes: &[u8],
        discovered: &Discovered,
        files: &FileCache,
    ) -> Result<Self, Report> {
        let text = &*text::decode(bytes);
        let problems = Problems::default();
        let config = match Self::read(purpose, path, text, discovered, files, &problems) {
            // Some errors, such as an unknown key, do not keep a reader from returning its value.
            Ok(config) if problems.is_empty() => config,
            _ => return Err(problems.into_report(path, text.to_owned())),
        };

        if let Some(page) = &config.status
            && *purpose != Purpose::Description
        {
            files.entries.page_warnings.get_or_init(|| page.examine(&config.services));
        }
        let first_secret = problems.first_secret(text);
        let line_warnings = problems.into_warnings(text);
        Ok(Self {
            text: Secret::new(bytes.to_owned()),
            path: path.to_owned(),
            line_warnings,
            first_secret,
            ..config
        })
    }

    /// Builds the configuration from the decoded text. The caller sets [`Config::text`] and [`Config::path`].
    fn read(
        purpose: &Purpose,
        path: &Path,
        text: &str,
        discovered: &Discovered,
        files: &FileCache,
        problems: &Problems,
    ) -> Result<Self, Reported> {
        let file = &source::document(text, problems)?;
        let is_reduced = witness::is_reduced(text);
        let is_witness = match purpose {
            // A witness's host name can differ from its name in the cluster.
            Purpose::Node(name) => node::role(file, name).map_or(is_reduced, |role| role == Role::Witness),
            Purpose::Any | Purpose::Description => false,
        };
        if is_reduced && !is_witness {
            let what = "this file was reduced for a witness, and lacks the services";
            return Err(problems.add_to_file(what, "copy the full lvsd.toml from a director"));
        }

        let directory = Directory {
            base: path.parent().unwrap_or_else(|| Path::new("")),
            cache: &files.entries,
            problems,
            has_secrets: !is_witness && *purpose != Purpose::Description,
            is_witness,
        };
        let root = Section::new(&FILE, Span { start: 0, end: 0 }, file, problems, directory);
        let monitors = MonitorContext::default();
        let sources = Sources::new(directory, discovered);
        size::check(&root, &sources)?;

        // All these tables are read before the first `?`, so that each reports its errors.
        let (cluster, cluster_context) = cluster::cluster(&root, &monitors);
        let (vips, vip_index) = vip::vips(&root, &cluster_context, &monitors);
        let realserver_reader = RealserverReader { vips: &vip_index, monitors: &monitors, sources: &sources };
        let services = service::services(&root, &realserver_reader);
        let has_vip_monitors =
            vips.as_ref().is_ok_and(|vips| vips.owned.iter().any(|vip| !vip.monitors.is_empty()));
        let alerts = alert::alerts(&root, services.as_deref().ok(), has_vip_monitors);
        let downtime_log = alert::downtime_log(&root);
        let host = host::host(&root);
        // A witness also serves the status page, so even a witness needs the page's password file.
        let status = status_page::status_page(&root, *purpose != Purpose::Description);
        if !is_reduced && root.get("vip").is_none() && root.get("service").is_none() {
            problems.add_to_file("nothing is configured", "add a [[vip]] and a [[service]]");
        }

        let cluster = cluster?;
        let vips = vips?;
        if let Some(cluster) = &cluster {
            cluster::check_cib_size(&root, cluster, &vips.owned)?;
        }
        let services = services?;
        Ok(Self {
            sync: sync::sync(&root, cluster.as_ref(), &services)?,
            cluster,
            vips: vips.owned,
            routed_vips: vips.routed,
            services,
            alerts: alerts?,
            downtime_log: downtime_log?,
            host: host?,
            status: status?,
            discovered: sources.into_used(),
            purpose: purpose.clone(),
            files: files.clone(),
            ..Self::default()
        })
    }
}
