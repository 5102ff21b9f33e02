//! Finds out whether a Galera node refuses queries of tables. Such a node still accepts logins, and answers queries of variables.

use bytes::BytesMut;
use mysql_common::io::ParseBuf;

use super::Session;
use crate::probe::Result;
use crate::{Database, DatabaseRole};

/// Unlike `SELECT`, `SHOW` causes no error on a server without these variables. Percona has `wsrep_on` only for the session.
const SETTINGS: &str = "SHOW VARIABLES WHERE Variable_name IN ('wsrep_on', 'wsrep_provider', 'wsrep_reject_queries', 'wsrep_dirty_reads')";
const STATUS: &str = "SHOW GLOBAL STATUS WHERE Variable_name IN ('wsrep_ready', 'wsrep_local_state')";
/// The value of `wsrep_local_state` for a node that is neither a donor nor catching up.
const SYNCED: &str = "4";

/// Why the node refuses the clients that the monitor stands for.
pub(super) async fn refusal(session: &mut Session, login: &Database) -> Result<Option<&'static str>> {
    let settings = session.query(SETTINGS).await?;
    // Without Galera, MariaDB also says that `wsrep_ready` is off.
    if value(&settings, "wsrep_on") != Some("ON") || value(&settings, "wsrep_provider") == Some("none") {
        return Ok(None);
    }
    let always_serves_readers = value(&settings, "wsrep_dirty_reads") == Some("ON");
    let can_refuse = !always_serves_readers || login.role == Some(DatabaseRole::Primary);
    if !can_refuse && !login.synced_only {
        return Ok(None);
    }
    if can_refuse && matches!(value(&settings, "wsrep_reject_queries"), Some("ALL" | "ALL_KILL")) {
        return Ok(Some("Galera node refuses queries: wsrep_reject_queries is set"));
    }
    let status = session.query(STATUS).await?;
    if can_refuse && value(&status, "wsrep_ready") == Some("OFF") {
        return Ok(Some(
            "Galera node refuses queries: wsrep_ready is OFF; it has no quorum, or is not synchronised",
        ));
    }
    if login.synced_only && value(&status, "wsrep_local_state").is_some_and(|state| state != SYNCED) {
        return Ok(Some(
            "Galera node is not synced (synced_only): it is a donor, is desynced, or catches up",
        ));
    }
    Ok(None)
}

/// Looks a variable up in the result of `SHOW`.
fn value<'a>(rows: &'a [BytesMut], name: &str) -> Option<&'a str> {
    for row in rows {
        let mut columns = ParseBuf(row);
        if columns.checked_eat_lenenc_str()? == name.as_bytes() {
            return str::from_utf8(columns.checked_eat_lenenc_str()?).ok();
        }
    }
    None
}
