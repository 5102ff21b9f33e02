//! The names of realservers on the command line.

use anyhow::{bail, ensure};
use lvsd::director::RealserverQuery;

/// Reads `[SERVICE] REALSERVER`, where the realserver can be written as the status and events print it: `SERVICE/REALSERVER`.
pub(super) fn realserver(service: Option<String>, name: String) -> anyhow::Result<RealserverQuery> {
    let Some((prefix, realserver)) = name.split_once('/') else {
        return Ok(RealserverQuery { service, realserver: name });
    };
    ensure!(
        !prefix.is_empty() && !realserver.is_empty(),
        "{name:?} is incomplete; write SERVICE/REALSERVER, or only the realserver"
    );
    if let Some(service) = service.filter(|service| service != prefix) {
        bail!("{name:?} is not in the service {service:?}; name the service only once");
    }
    Ok(RealserverQuery { service: Some(prefix.to_owned()), realserver: realserver.to_owned() })
}

#[cfg(test)]
mod tests {
    use lvsd::status::explain::{Subject, SubjectKind};

    #[test]
    fn the_suggested_command_works_for_a_name_with_a_hyphen() {
        for name in ["-x", "-h", "--json", "--"] {
            let command = Subject { kind: SubjectKind::Service, name: name.to_owned() }.command();
            let matches = crate::cli::command().try_get_matches_from(command.split(' ')).unwrap();
            let arguments = matches.subcommand_matches("explain").unwrap();
            assert_eq!(arguments.get_one::<String>("name").unwrap(), name);
        }
    }
}
