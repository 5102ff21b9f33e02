//! Documents in TOML and XML.

use failover::cib::Cib;
use formats::xml::{self, Dialect};

/// Reads `bytes` as TOML and as XML. Documents must stay the same when they are written and read again. Returns whether
/// `bytes` are a document.
pub fn check(bytes: &[u8]) -> bool {
    let toml = Cib::read(bytes);
    if let Ok(cib) = &toml {
        assert_eq!(Cib::read(cib.to_string().as_bytes()).as_ref(), Ok(cib));
    }
    let xml = xml::read(bytes);
    if let Ok(imported) = &xml {
        for dialect in [Dialect::Heartbeat, Dialect::Pacemaker] {
            let text = xml::write(&imported.cib, dialect);
            let again = xml::read(text.as_bytes()).unwrap_or_else(|error| panic!("{error}\n{text}"));
            assert_eq!(again.cib, imported.cib, "{text}");
        }
    }
    toml.is_ok() || xml.is_ok()
}
