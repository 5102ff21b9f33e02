//! The former values of sysctls in the state file. The first releases refuse a name in `sysctls` that they do not know, so newer ones
//! are in `more_sysctls`.

use std::collections::BTreeMap;

use kernel::sysctl::{Sysctl, Value};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_with::{DisplayFromStr, MapSkipError, serde_as};

type Values = BTreeMap<Sysctl, Value>;

/// The last `Sysctl` variant that all releases know.
const LAST_KNOWN: Sysctl = Sysctl::ScheduleIcmp;

#[serde_as]
#[derive(Serialize, Deserialize)]
struct Fields {
    #[serde_as(as = "MapSkipError<DisplayFromStr, _>")]
    sysctls: Values,
    #[serde_as(as = "MapSkipError<DisplayFromStr, _>")]
    #[serde(default, skip_serializing_if = "Values::is_empty")]
    more_sysctls: Values,
}

pub(super) fn serialize<S: Serializer>(values: &Values, serializer: S) -> Result<S::Ok, S::Error> {
    let (sysctls, more_sysctls) = values.clone().into_iter().partition(|(sysctl, _)| *sysctl <= LAST_KNOWN);
    Fields { sysctls, more_sysctls }.serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Values, D::Error> {
    let Fields { sysctls, more_sysctls } = Fields::deserialize(deserializer)?;
    Ok(sysctls.into_iter().chain(more_sysctls).collect())
}
