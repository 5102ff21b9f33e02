//! Rules of ipvsadm: the output of `ipvsadm -Sn`, or a shell script.

mod script;
mod shell;
mod table;

use super::draft::{Draft, Service};
use super::machine::Machine;
use super::source::{Error, Source};
use super::unread::Vocabulary;

/// The advice for what only a shell can do.
pub(super) const RUN_IT: &str = "run the script, and import the output of `ipvsadm -Sn`";

pub(super) fn read(sources: &[Source], machine: &Machine, draft: &mut Draft) -> Result<(), Error> {
    for source in sources {
        let services = services(source, machine, draft)?;
        draft.add_services(&source.at(0).to_string(), services);
    }
    draft.comments.insert("ipvsadm does not check realservers. Write monitor = \"tcp\", or a better one, to remove failed ones.");
    Ok(())
}

/// Whether a file adds a service.
pub(super) fn is_rules(source: &Source) -> bool {
    let adds = |line: &str| {
        let mut words = line.split_whitespace();
        let is_command = line.starts_with('-')
            || words.clone().next().is_some_and(|it| it.contains("ipvsadm") || it.contains('$'));
        is_command && words.any(|word| ["-A", "--add-service"].contains(&word))
    };
    source.text.lines().map(str::trim_start).any(adds)
}

/// The services after all commands, if a script is called with `start`.
pub(super) fn services(source: &Source, machine: &Machine, draft: &mut Draft) -> Result<Vec<Service>, Error> {
    if source.text.trim_start().starts_with("IP Virtual Server version") {
        return Err(Error::new(
            &source.at(0),
            "this is the output of `ipvsadm -L`, which lacks settings",
            "import that of `ipvsadm -Sn`",
        ));
    }
    let script = script::parse(source)?;
    let services = shell::start(&script, machine, &mut draft.host).into_services();
    Vocabulary::NONE.report(&script, draft);
    Ok(services)
}
