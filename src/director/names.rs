//! Translates the realserver of a command into the form that overrides store, which directors of all releases read alike.

use super::RequestError;
use crate::config::Config;
use crate::realservers::names::is_named;
use crate::realservers::overrides;

/// The service and the name with which [`overrides::selects`] finds exactly the realservers that `word` means. An unknown name is returned as it is.
pub(super) fn stored_name(
    config: &Config,
    service: Option<String>,
    word: String,
) -> Result<(Option<String>, String), RequestError> {
    let selected = |wanted: Option<&str>, name: &str| -> Vec<_> {
        let members = overrides::selected(config, wanted, name);
        members.map(|(service, realserver)| (service.name.as_str(), realserver.name.as_str())).collect()
    };
    if !selected(service.as_deref(), &word).is_empty() {
        return Ok((service, word));
    }

    let matches: Vec<_> = config
        .realservers()
        .filter(|(candidate, _)| service.as_ref().is_none_or(|name| name == candidate.name.as_str()))
        .filter(|(_, realserver)| is_named(&word, realserver.name.as_str(), realserver.endpoint.into()))
        .map(|(service, realserver)| (service.name.as_str(), realserver.name.as_str()))
        .collect();
    match matches[..] {
        [] => Ok((service, word)),
        [(service, name)] => Ok((Some(service.to_owned()), name.to_owned())),
        // One override without a service suffices if its name selects exactly these realservers.
        [(_, name), ..] if service.is_none() && selected(None, name) == matches => {
            Ok((None, name.to_owned()))
        }
        _ => {
            let names = matches.iter().map(|(service, name)| format!("{service}/{name}")).collect();
            Err(RequestError::Ambiguous { address: word, names })
        }
    }
}
