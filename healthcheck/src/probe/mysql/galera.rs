//! Finds out whether a Galera node refuses queries of tables. Such a node still accepts logins, and answers queries of variables.

use bytes::BytesMut;
use mysql_common::io::ParseBuf;

use super::Session;
use crate::probe::Result;
use crate::{Database, DatabaseRole};

/// Unlike `SELECT`, `SHOW` causes no error on a server without these variables. Percona has `wsrep_on` only for the session.
const SETTINGS: &str = "SHOW VARIABLES WHERE Variable_name IN ('wsrep_on', 'wsrep_provider', 'wsrep_reject_queries', 'wsrep_dirty_reads')";
const STATUS: &str = "SHOW GLOBAL STATUS LIKE 'wsrep_ready'";

/// Why the node refuses the clients that the monitor stands for.
pub(super) async fn refusal(session: &mut Session, login: &Database) -> Result<Option<&'static str>> {
    let settings = session.query(SETTINGS).await?;
    // Without Galera, MariaDB also says that `wsrep_ready` is off.
    if value(&settings, "wsrep_on") != Some("ON") || value(&settings, "wsrep_provider") == Some("none") {
        return Ok(None);
    }
    let always_serves_readers = value(&settings, "wsrep_dirty_reads") == Some("ON");
    if always_serves_readers && login.role != Some(DatabaseRole::Primary) {
        return Ok(None);
    }
    if matches!(value(&settings, "wsrep_reject_queries"), Some("ALL" | "ALL_KILL")) {
        return Ok(Some("Galera node refuses queries: wsrep_reject_queries is set"));
    }
    let status = session.query(STATUS).await?;
    let is_unready = value(&status, "wsrep_ready") == Some("OFF");
    Ok(is_unready.then_some(
        "Galera node refuses queries: wsrep_ready is OFF; it has no quorum, or is not synchronised",
    ))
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
