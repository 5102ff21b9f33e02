//! The revision in the table `extensions.config` of the CIB:
//!
//! ```toml
//! config = { revision = '{"sequence":7,"version":4,...}', node = "lb1", signature = "BASE64" }
//! ```
//!
//! A witness can be the DC, and can then write any document. Therefore only a revision with a director's signature counts.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use failover::cib::Cib;
use failover::rollout::Revision;
use serde::{Deserialize, Serialize};
use toml::Value;

use crate::cluster::peers::Trust;

pub(super) const KEY: &str = "config";

#[derive(Serialize, Deserialize)]
struct Signed {
    /// The revision as JSON. The signature covers this text, and thus also the fields of later releases.
    revision: String,
    node: String,
    signature: String,
}

pub(super) fn read(cib: &Cib, trust: &Trust) -> Option<Revision> {
    let Signed { revision, node, signature } = cib.extension(KEY)?.try_into().ok()?;
    let signature = BASE64_STANDARD.decode(signature).ok()?;
    if !trust.is_signed_by_director(&node, revision.as_bytes(), &signature) {
        return None;
    }
    serde_json::from_str(&revision).ok()
}

pub(super) fn write(cib: &mut Cib, revision: &Revision, node: &str, trust: &Trust) {
    let revision = serde_json::to_string(revision).unwrap_or_default();
    let signature = BASE64_STANDARD.encode(trust.sign(revision.as_bytes()));
    cib.set_extension(KEY, Value::try_from(Signed { revision, node: node.to_owned(), signature }).ok());
}
