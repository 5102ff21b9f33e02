//! The JSON of the fields of a [`SharedDrain`](super::SharedDrain) whose types have none. Other releases read these names.

use std::num::NonZeroU16;

use ipvs::{Encapsulation, Forward, GreChecksum, GueChecksum};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(remote = "Forward", rename_all = "snake_case")]
pub(super) enum ForwardDef {
    Masquerade,
    Local,
    Tunnel(#[serde(with = "EncapsulationDef")] Encapsulation),
    Route,
    Bypass,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Encapsulation", rename_all = "snake_case")]
enum EncapsulationDef {
    Ipip,
    Gue {
        port: NonZeroU16,
        #[serde(with = "GueChecksumDef")]
        checksum: GueChecksum,
    },
    Gre {
        #[serde(with = "GreChecksumDef")]
        checksum: GreChecksum,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "GueChecksum", rename_all = "snake_case")]
enum GueChecksumDef {
    None,
    Full,
    Remote,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "GreChecksum", rename_all = "snake_case")]
enum GreChecksumDef {
    None,
    Full,
}

/// A deadline as the milliseconds that remain when it is sent. The report itself does not change while the time passes.
pub(super) mod remaining {
    use std::time::Duration;

    use failover::BootTime;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(in super::super) fn serialize<S: Serializer>(
        deadline: &BootTime,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let remaining = deadline.since(BootTime::now());
        serializer.serialize_u64(u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX))
    }

    pub(in super::super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<BootTime, D::Error> {
        let remaining = Duration::from_millis(u64::deserialize(deserializer)?);
        Ok(BootTime::now() + remaining)
    }
}
