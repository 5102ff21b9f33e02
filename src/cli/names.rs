//! The names of realservers on the command line.

use anyhow::{bail, ensure};

use crate::director::RealserverQuery;

/// Reads `[SERVICE] REALSERVER`, where the realserver can be written as the status and events print it: `SERVICE/REALSERVER`.
pub(super) fn realserver(service: Option<String>, name: String) -> anyhow::Result<RealserverQuery> {
    let Some((prefix, realserver)) = name.split_once('/') else {
        return Ok(RealserverQuery { service, realserver: name });
    };
    ensure!(
        !prefix.is_empty() && !realserver.is_empty(),
        "{name:?} is incomplete; write SERVICE/REALSERVER, or only the realserver"
    );
    if let Some(service) = service.filter(|it| it != prefix) {
        bail!("{name:?} is not in the service {service:?}; name the service only once");
    }
    Ok(RealserverQuery { service: Some(prefix.to_owned()), realserver: realserver.to_owned() })
}
