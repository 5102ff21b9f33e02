//! Imports ipvsadm rules: the output of `ipvsadm -Sn`, or a shell script.
//!
//! The script is never executed. `script` parses a subset of the shell grammar into directives. `shell` interprets them as if the script
//! had been called with `start`, following variables, functions and `case`. `table` applies each ipvsadm command to a model of the IPVS
//! table, whose final content is imported.
//!
//! Conditions, loops and command substitutions are not evaluated. Where they could matter, a note advises running the script and importing
//! the output of `ipvsadm -Sn`.

mod script;
mod shell;
mod table;

use super::draft::{Draft, Service};
use super::machine::Machine;
use super::source::{Error, Source};
use super::unread::Vocabulary;

/// The advice for script constructs that the importer cannot evaluate.
pub(super) const RUN_IT: &str = "run the script, and import the output of `ipvsadm -Sn`";

pub(super) fn read(sources: &[Source], machine: &Machine, draft: &mut Draft) -> Result<(), Error> {
    for source in sources {
        let services = services(source, machine, draft)?;
        draft.add_services(&source.at(0).to_string(), services);
    }
    draft.comments.insert("ipvsadm does not check realservers. Write monitor = \"tcp\", or a better one, to remove failed ones.");
    Ok(())
}

/// Whether a file looks like ipvsadm rules, that is, contains a command that adds a service.
pub(super) fn is_rules(source: &Source) -> bool {
    let adds = |line: &str| {
        let mut words = line.split_whitespace();
        let is_command = line.starts_with('-')
            || words.clone().next().is_some_and(|word| word.contains("ipvsadm") || word.contains('$'));
        is_command && words.any(|word| ["-A", "--add-service"].contains(&word))
    };
    source.text.lines().map(str::trim_start).any(adds)
}

/// Returns the services that exist after all commands of the file, assuming that a script is called with `start`.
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
