//! `on_acquire`, `on_release`, `on_fault`, `on_stop` and `verify` of a `[[vip]]`.

use std::time::Duration;

use crate::diagnostic::Span;
use crate::reading::program::{Program, program, sandbox};
use crate::reading::section::{Schema, Section, collect_all, one_or_many};
use crate::reading::value;
use crate::report::Reported;
use crate::tables::node::ClusterContext;

const ON_ACQUIRE: Schema = Schema {
    title: "on_acquire",
    help: "write on_acquire = { run = \"/usr/local/lib/lvsd/start\" }",
    keys: &["run", "args", "user", "sandbox", "timeout", "retry"],
};

const ON_RELEASE: Schema = Schema {
    title: "on_release",
    help: "write on_release = { run = \"/usr/local/lib/lvsd/stop\" }",
    keys: &["run", "args", "user", "sandbox", "timeout"],
};

const ON_FAULT: Schema = Schema {
    title: "on_fault",
    help: "write on_fault = { run = \"/usr/local/lib/lvsd/fault\" }, or on_fault = \"none\"",
    keys: ON_RELEASE.keys,
};

const ON_STOP: Schema = Schema {
    title: "on_stop",
    help: "write on_stop = { run = \"/usr/local/lib/lvsd/stop\" }, or on_stop = \"none\"",
    keys: ON_RELEASE.keys,
};

const VERIFY: Schema = Schema {
    title: "verify",
    help: "write verify = { run = \"/usr/local/lib/lvsd/is-assigned\" }",
    keys: &["run", "args", "user", "sandbox", "timeout", "interval"],
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// A stopping daemon waits for `on_acquire` and `on_release`.
const MAX_TIMEOUT: &str = "30s";
/// A provider can take minutes. A stopping daemon ends the programs of an assignment instead of waiting.
const DEFAULT_ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(300);
const MAX_ASSIGNMENT_TIMEOUT: &str = "30m";
const DEFAULT_VERIFY_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VipProgram {
    pub program: Program,
    /// Whether the program has the restrictions of the daemon.
    pub sandbox: bool,
    pub timeout: Duration,
}

/// The value of `on_fault` or `on_stop`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VipHook {
    /// The key is absent, so its occasion is an ordinary release.
    AsRelease,
    /// `"none"` is the empty list.
    Run(Vec<VipProgram>),
}

impl VipHook {
    #[must_use]
    pub fn programs(&self) -> &[VipProgram] {
        match self {
            Self::Run(programs) => programs,
            Self::AsRelease => &[],
        }
    }
}

/// The program that asks a provider whether it sends the VIP's packets to this director.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verification {
    pub program: VipProgram,
    pub interval: Duration,
}

pub(super) struct Programs {
    pub(super) on_acquire: Vec<VipProgram>,
    pub(super) retry: bool,
    pub(super) verify: Option<Verification>,
    pub(super) on_release: Vec<VipProgram>,
    pub(super) on_fault: VipHook,
    pub(super) on_stop: VipHook,
}

pub(super) fn programs(section: &Section<'_>, cluster: &ClusterContext) -> Result<Programs, Reported> {
    let on_acquire = on_acquire(section, cluster);
    let on_release = list(section, &ON_RELEASE, cluster);
    let on_fault = hook(section, &ON_FAULT, cluster);
    let on_stop = hook(section, &ON_STOP, cluster);
    let verify = verification(section, cluster);

    let OnAcquire { programs: on_acquire, retry } = on_acquire?;
    let verify = verify?;
    if verify.is_some() && !retry {
        let what = "`verify` needs an `on_acquire` that lvsd may run again";
        let help = "add retry = true to `on_acquire`, or remove `verify`";
        return Err(section.problems.add(section.key_or_table_span("verify"), what, help));
    }
    Ok(Programs {
        on_acquire,
        retry,
        verify,
        on_release: on_release?,
        on_fault: on_fault?,
        on_stop: on_stop?,
    })
}

struct OnAcquire {
    programs: Vec<VipProgram>,
    retry: bool,
}

fn on_acquire(section: &Section<'_>, cluster: &ClusterContext) -> Result<OnAcquire, Reported> {
    let tables = tables(section, &ON_ACQUIRE, cluster)?;
    let mut retry = false;
    let programs = collect_all(tables.iter().map(|table| {
        if !table.optional("retry", value::boolean)?.unwrap_or_default() {
            return with_timeout(table, DEFAULT_TIMEOUT, MAX_TIMEOUT);
        }
        if tables.len() > 1 {
            let what = "`retry` would also repeat the other programs of `on_acquire`";
            let help = "keep only the program with `retry`, and let it call the others once the address is \
                        assigned";
            return Err(table.problems.add(table.key_or_table_span("retry"), what, help));
        }
        retry = true;
        with_timeout(table, DEFAULT_ASSIGNMENT_TIMEOUT, MAX_ASSIGNMENT_TIMEOUT)
    }))?;
    Ok(OnAcquire { programs, retry })
}

fn hook(
    section: &Section<'_>,
    schema: &'static Schema,
    cluster: &ClusterContext,
) -> Result<VipHook, Reported> {
    let key = schema.title;
    if section.raw_text(key) == Some("none") {
        check_cluster(section, key, section.key_or_table_span(key), cluster)?;
        return Ok(VipHook::Run(Vec::new()));
    }
    let programs = list(section, schema, cluster)?;
    Ok(if section.get(key).is_some() { VipHook::Run(programs) } else { VipHook::AsRelease })
}

fn list(
    section: &Section<'_>,
    schema: &'static Schema,
    cluster: &ClusterContext,
) -> Result<Vec<VipProgram>, Reported> {
    let tables = tables(section, schema, cluster)?;
    collect_all(tables.iter().map(|table| with_timeout(table, DEFAULT_TIMEOUT, MAX_TIMEOUT)))
}

/// Opens the table, or the list of tables, whose key is the title of `schema`.
fn tables<'a>(
    section: &Section<'a>,
    schema: &'static Schema,
    cluster: &ClusterContext,
) -> Result<Vec<Section<'a>>, Reported> {
    let key = schema.title;
    let Some(value) = section.get(key) else {
        return section.not_misspelt(key).map(|()| Vec::new());
    };
    let tables = collect_all(one_or_many(value).iter().map(|value| section.open(schema, value)))?;
    check_cluster(section, key, value.span().into(), cluster)?;
    Ok(tables)
}

fn check_cluster(
    section: &Section<'_>,
    key: &str,
    span: Span,
    cluster: &ClusterContext,
) -> Result<(), Reported> {
    if cluster.has_cluster()? {
        return Ok(());
    }
    let what = format!("`{key}` has no effect without a [cluster], because the VIP never moves");
    Err(section.problems.add(span, what, "remove it, and start the program as a systemd unit"))
}

fn with_timeout(table: &Section<'_>, default: Duration, max: &'static str) -> Result<VipProgram, Reported> {
    let sandbox = sandbox(table);
    let program = program(table, sandbox.unwrap_or(true));
    let timeout = table.optional("timeout", value::duration_between("1s", max));
    Ok(VipProgram { program: program?, sandbox: sandbox?, timeout: timeout?.unwrap_or(default) })
}

fn verification(section: &Section<'_>, cluster: &ClusterContext) -> Result<Option<Verification>, Reported> {
    let Some(table) = section.table("verify", &VERIFY)? else { return Ok(None) };
    check_cluster(section, "verify", table.span, cluster)?;
    let program = with_timeout(&table, DEFAULT_TIMEOUT, MAX_ASSIGNMENT_TIMEOUT);
    let interval = table.optional("interval", value::duration_between("1s", "24h"));
    Ok(Some(Verification { program: program?, interval: interval?.unwrap_or(DEFAULT_VERIFY_INTERVAL) }))
}
