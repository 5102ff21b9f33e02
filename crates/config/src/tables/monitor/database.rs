//! Monitors of the types `mysql`, `postgresql` and `redis`.

use healthcheck::{Check, Database, DatabaseRole, Exchange, Monitor};
use toml::de::DeValue;

use super::http::optional_tls;
use crate::diagnostic::Span;
use crate::reading::credentials::password;
use crate::reading::section::Section;
use crate::reading::value;
use crate::report::{Fault, Problems, Reported};

const MYSQL_PORT: u16 = 3306;

pub(super) fn mysql(section: &Section<'_>) -> Result<Database, Reported> {
    const HELP: &str = "write { type = \"mysql\", user = \"lvsd\", password_file = \"mysql\" }; the server blocks hosts that do not log in";
    let synced_only = section.optional("synced_only", value::boolean);
    let mut login = login(section, &["user", "password_file"], HELP)?;
    login.synced_only = synced_only?.unwrap_or_default();
    Ok(login)
}

pub(super) fn postgresql(section: &Section<'_>) -> Result<Database, Reported> {
    const HELP: &str = "write { type = \"postgresql\", user = \"lvsd\", password_file = \"postgresql\" }";
    let login_only = section.optional("login_only", value::boolean);
    let mut login = login(section, &["user"], HELP)?;
    login.login_only = login_only?.unwrap_or_default();
    if login.login_only {
        section.exclusive("login_only", "role")?;
    }
    login.name.get_or_insert_with(|| "postgres".to_owned());
    Ok(login)
}

pub(super) fn redis(section: &Section<'_>) -> Result<Database, Reported> {
    let required: &[&str] = if section.get("user").is_some() { &["password_file"] } else { &[] };
    let min_replicas = section.optional("min_replicas", value::integer(0..=100));
    let mut login = login(section, required, "add password_file = \"redis\", or remove `user`")?;
    login.min_replicas = min_replicas?.unwrap_or_default();
    if login.min_replicas > 0 && login.role == Some(DatabaseRole::Replica) {
        let what = "`min_replicas` applies only to a primary";
        let help = "remove it, or write role = \"primary\"";
        return Err(section.problems.add(section.key_or_table_span("min_replicas"), what, help));
    }
    Ok(login)
}

/// Reads the keys of a database monitor. `help` is the remedy if one of the `required` keys is missing.
fn login(section: &Section<'_>, required: &[&'static str], help: &'static str) -> Result<Database, Reported> {
    let user = section.optional("user", |value| identifier(value, "a user", "write user = \"lvsd\""));
    let password = password(section);
    let name =
        section.optional("database", |value| identifier(value, "a database", "write database = \"shop\""));
    let role = section.optional("role", value::variant);
    let tls = optional_tls(section);
    if let Some(key) = required.iter().find(|key| section.get(key).is_none()) {
        return Err(section.missing(key, help));
    }
    Ok(Database {
        tls: tls?,
        user: user?,
        password: password?.map(|at| at.value),
        name: name?,
        role: role?,
        ..Database::default()
    })
}

fn identifier(value: &DeValue<'_>, what: &'static str, help: &'static str) -> Result<String, Fault> {
    value::text_if(value, what, help, |text| {
        (1..=255).contains(&text.len()) && !text.contains(char::is_control)
    })
}

/// Warns about a monitor that connects to MySQL without a login. `ports` are those of the realservers, as far as they are known.
///
/// A plain `tcp` monitor is harmless, because the server's program never sees its connections.
pub(crate) fn warn_of_unfinished_logins(
    problems: &Problems,
    span: Span,
    monitor: &Monitor,
    ports: impl IntoIterator<Item = u16>,
) {
    let has_mysql_port = || match monitor.port {
        Some(port) => port == MYSQL_PORT,
        None => ports.into_iter().any(|port| port == MYSQL_PORT),
    };
    let is_unfinished = match &monitor.check {
        // Bytes in hexadecimal can be a complete login.
        Check::Exchange(exchange) if exchange.payload.is_hexadecimal => false,
        Check::Exchange(exchange) => has_mysql_port() || expects_mysql_greeting(exchange),
        Check::Idle | Check::Tls(_) => has_mysql_port(),
        _ => false,
    };
    if is_unfinished {
        let what = "this monitor does not log in, so MySQL and MariaDB block the director after `max_connect_errors` checks";
        problems.warn(span, what, "use { type = \"mysql\", user = \"lvsd\", password_file = \"mysql\" }");
    }
}

fn expects_mysql_greeting(Exchange { payload, answer, .. }: &Exchange) -> bool {
    payload.parts.is_empty()
        && answer.is_in(b"-MariaDB- mysql_native_password caching_sha2_password")
        && ["MariaDB", "mysql", "caching_sha2"].iter().any(|word| answer.to_string().contains(word))
}
