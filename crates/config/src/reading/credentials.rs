//! A user name, and the file with its password.

use healthcheck::{Credentials, Secret};
use toml::de::DeValue;

use super::section::{At, Section};
use super::{secret, value};
use crate::report::{Fault, Reported};

/// Reads the keys `user` and `password_file`.
pub(crate) fn credentials(section: &Section<'_>) -> Result<Option<Credentials>, Reported> {
    let user = section.optional_at("user", user);
    let password = password(section);
    match (user?, password?) {
        (None, None) => Ok(None),
        (Some(user), Some(password)) => Ok(Some(Credentials { user: user.value, password: password.value })),
        (Some(user), None) => {
            section.not_misspelt("password_file")?;
            let help = "add password_file = \"password\"";
            Err(section.problems.add(user.span, "`user` needs a `password_file`", help))
        }
        (None, Some(password)) => {
            section.not_misspelt("user")?;
            let help = "add user = \"monitor\"";
            Err(section.problems.add(password.span, "`password_file` needs a `user`", help))
        }
    }
}

/// Reads the key `password_file`.
pub(crate) fn password(section: &Section<'_>) -> Result<Option<At<Secret>>, Reported> {
    section.optional_at("password_file", |path| {
        secret::file(section.directory, path, |text| Ok(text.to_owned()))
    })
}

fn user(value: &DeValue<'_>) -> Result<String, Fault> {
    const HELP: &str = "write a name without a colon, for example \"monitor\"";
    value::text_if(value, "a user", HELP, |text| !text.contains(|c: char| c == ':' || c.is_control()))
}
