//! Finds the passwords and tokens among settings, for warnings and for [`redact`].
//!
//! A value counts if it has a file of its own, or if its name says so: `PASS x` and `--token=x`, but not `PING` or `Accept: text/plain`.

use std::borrow::Cow;

use base64::prelude::{BASE64_STANDARD, Engine};

use crate::redaction::REDACTED;
use crate::{Agent, Check, Credentials, Payload, Secret, Udp, redact};

/// The suffixes by which the name of a header, variable, option or command shows that a password follows.
const NAMES: [&str; 12] = [
    "auth",
    "authenticate",
    "authorization",
    "cookie",
    "key",
    "login",
    "pass",
    "passwd",
    "password",
    "_pwd",
    "secret",
    "token",
];

/// A password or a token.
pub struct Password<'a> {
    /// The password in the form in which a server or a program could echo it.
    pub text: Cow<'a, str>,
    /// Whether the password was read from a separate file, rather than written in the configuration.
    pub has_file: bool,
}

impl<'a> Password<'a> {
    fn inline(text: impl Into<Cow<'a, str>>) -> Self {
        Self { text: text.into(), has_file: false }
    }
}

impl AsRef<str> for Password<'_> {
    fn as_ref(&self) -> &str {
        &self.text
    }
}

/// The passwords that a check sends to a server or gives to a program.
#[must_use]
pub fn in_check(check: &Check) -> Vec<Password<'_>> {
    match check {
        Check::Exchange(exchange) => in_payload(&exchange.payload),
        Check::Udp(Udp { payload, .. }) | Check::Agent(Agent { payload }) => in_payload(payload),
        Check::Http(http) => {
            let basic = http.credentials.iter().flat_map(in_credentials);
            in_table(&http.headers).chain(in_assignments(&http.path)).chain(basic).collect()
        }
        Check::Exec(exec) => in_table(&exec.environment).chain(in_arguments(&exec.arguments)).collect(),
        Check::Mysql(database) | Check::Postgresql(database) | Check::Redis(database) => {
            let password = database.password.iter();
            password
                .map(|secret| Password { text: secret.expose().into(), has_file: secret.file().is_some() })
                .collect()
        }
        Check::Tcp
        | Check::Tls(_)
        | Check::Ping
        | Check::Dns(_)
        | Check::Smtp(_)
        | Check::Idle
        | Check::Grpc(_)
        | Check::Process(_)
        | Check::Systemd(_)
        | Check::Link(_) => Vec::new(),
    }
}

/// The passwords among headers or environment variables.
pub fn in_table(table: &[(String, Secret)]) -> impl Iterator<Item = Password<'_>> {
    table.iter().filter_map(|(name, value)| {
        let text = value.expose();
        let has_file = value.file().is_some();
        if has_file || is_name(name) { Some(Password { text: text.into(), has_file }) } else { in_url(text) }
    })
}

/// Whether a header or an environment variable has a password.
#[must_use]
pub fn is_in_entry(entry: &(String, Secret)) -> bool {
    in_table(std::slice::from_ref(entry)).next().is_some()
}

/// The passwords among the arguments of a program. An argument can be a whole command for a shell.
pub fn in_arguments(arguments: &[String]) -> impl Iterator<Item = Password<'_>> {
    let whole = arguments.iter().map(String::as_str);
    after_options(whole.clone()).chain(whole.flat_map(|argument| {
        let header = argument
            .split_once(':')
            .filter(|(name, _)| is_name(name))
            .map(|(_, value)| Password::inline(value));
        header
            .into_iter()
            .chain(in_url(argument))
            .chain(in_assignments(argument))
            .chain(after_options(argument.split_whitespace()))
    }))
}

/// Redacts the arguments of an alert or VIP program from its output. Any long argument may be a token or the URL of a webhook.
#[must_use]
pub fn redact_arguments(output: &str, arguments: &[String]) -> String {
    const LONG: usize = 8;
    let long = arguments.iter().filter(|argument| argument.len() >= LONG);
    let mut output = output.to_owned();
    for argument in long {
        output = output.replace(argument, REDACTED);
    }
    redact(&output, in_arguments(arguments))
}

fn after_options<'a>(words: impl Iterator<Item = &'a str> + Clone) -> impl Iterator<Item = Password<'a>> {
    let is_value = |&(option, value): &(&str, &str)| match option {
        // `-p` and `-P` often take a port or a path instead of a password.
        "-p" | "-P" => value.parse::<u16>().is_err() && !value.starts_with(['/', '-']),
        _ => {
            option.starts_with('-')
                && !option.starts_with("--no-")
                && !value.starts_with("--")
                && is_password(option, value)
        }
    };
    words.clone().zip(words.skip(1)).filter(is_value).map(|(_, value)| Password::inline(value))
}

/// The passwords in the payload that a check sends: the parts read from files, the rest of each line after a login command, and assignments
/// like `token=x`.
pub(crate) fn in_payload(payload: &Payload) -> Vec<Password<'_>> {
    let mut passwords = Vec::new();
    for (index, part) in payload.parts.iter().enumerate() {
        let text = String::from_utf8_lossy(part.expose());
        if part.file().is_some() {
            passwords.push(Password { text, has_file: true });
            continue;
        }
        // Skip a line that continues in the next part of the payload: the password is in that part.
        let is_last = index + 1 == payload.parts.len();
        for line in text.split_inclusive('\n').filter(|line| is_last || line.ends_with('\n')) {
            let mut words = line.split([' ', '\t', '\r', '\n']).filter(|word| !word.is_empty());
            // IMAP has a tag before the command.
            let is_login =
                words.by_ref().take(2).any(|word| !word.contains('/') && is_name(word.trim_end_matches(':')));
            let arguments = words.collect::<Vec<_>>().join(" ");
            if is_login && !arguments.is_empty() {
                passwords.push(Password::inline(arguments));
            }
            for password in in_assignments(line) {
                passwords.push(Password::inline(password.text.into_owned()));
            }
        }
    }
    passwords
}

fn in_credentials(Credentials { user, password }: &Credentials) -> [Password<'_>; 2] {
    let encoded = BASE64_STANDARD.encode(format!("{user}:{}", password.expose()));
    [password.expose().into(), encoded.into()]
        .map(|text| Password { text, has_file: password.file().is_some() })
}

/// The passwords in `NAME=VALUE`, as in queries and long options.
fn in_assignments(text: &str) -> impl Iterator<Item = Password<'_>> {
    let assignments = text.split(['?', '&', ' ']).filter_map(|word| word.split_once('='));
    assignments.filter(|(name, value)| is_password(name, value)).map(|(_, value)| Password::inline(value))
}

/// The password in `SCHEME://USER:PASSWORD@HOST`.
fn in_url(text: &str) -> Option<Password<'_>> {
    let (login, _) = text.split_once("://")?.1.rsplit_once('@')?;
    Some(Password::inline(login.split_once(':')?.1))
}

/// Whether a named value is a password. An absolute path under a name that ends in `key` is taken for a key file instead.
fn is_password(name: &str, value: &str) -> bool {
    is_name(name) && !(ends_with(name, "key") && value.starts_with('/'))
}

fn is_name(word: &str) -> bool {
    NAMES.iter().any(|end| ends_with(word, end)) && !ends_with(word, "bypass")
}

fn ends_with(word: &str, end: &str) -> bool {
    word.get(word.len().saturating_sub(end.len())..).is_some_and(|suffix| suffix.eq_ignore_ascii_case(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts<'a>(passwords: impl IntoIterator<Item = Password<'a>>) -> String {
        passwords.into_iter().map(|it| it.text).collect::<Vec<_>>().join(",")
    }

    #[test]
    fn logins_are_recognised() {
        let cases = [
            ("USER u\r\nPASS p\r\nQUIT\r\n", "p"),
            ("a LOGIN \"u\" \"p\"\r\nb LOGOUT\r\n", "\"u\" \"p\""),
            ("auth p q", "p q"),
            ("GET /?a=1&token=p HTTP/1.0\r\nAuthorization: Bearer q\r\n\r\n", "p,Bearer q"),
            ("GET /login?bypass=1 HTTP/1.0\r\n\r\n", ""),
            ("PING\r\n", ""),
        ];
        for (payload, expected) in cases {
            assert_eq!(texts(in_payload(&payload.into())), expected, "{payload}");
        }
    }

    #[test]
    fn options_with_passwords_are_recognised() {
        let cases = [
            ("-u lvsd -p p --password /q --api-token=r", "p,/q,r"),
            ("postgres://u:p@db/x -H X-Api-Key:q", "p,q"),
            ("-p 80 -p /var --key /etc/key --key=/etc/key --no-auth -v http://localhost/", ""),
        ];
        for (line, expected) in cases {
            let arguments: Vec<_> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(texts(in_arguments(&arguments)), expected, "{line}");
        }
        assert_eq!(texts(in_arguments(&["-c".into(), "check --password p".into()])), "p");
    }
}
