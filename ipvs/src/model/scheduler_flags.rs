//! The flags of IPVS schedulers, and their names.

/// The flags of a scheduler (`IP_VS_SVC_F_SCHED1` to `SCHED3`). Each scheduler defines their meaning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Flags(u8);

impl Flags {
    pub const NONE: Self = Self(0);
    /// `flag-1`. With `sh` and `mh`: use another destination if the hashed one is unavailable.
    pub const FALLBACK: Self = Self(0b001);
    /// `flag-2`. With `sh` and `mh`: include the source port in the hash.
    pub const PORT: Self = Self(0b010);
    /// The third scheduler flag, `flag-3`.
    pub const THIRD: Self = Self(0b100);

    /// The name of an IPVS scheduler flag, the only scheduler that has it, if any, and its bit. Listings use the first name that fits.
    pub const NAMES: [(&str, Option<&str>, Self); 7] = [
        ("sh-port", Some("sh"), Self::PORT),
        ("sh-fallback", Some("sh"), Self::FALLBACK),
        ("mh-port", Some("mh"), Self::PORT),
        ("mh-fallback", Some("mh"), Self::FALLBACK),
        ("flag-1", None, Self::FALLBACK),
        ("flag-2", None, Self::PORT),
        ("flag-3", None, Self::THIRD),
    ];

    /// The IPVS scheduler flag with this name, whatever its scheduler is.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::NAMES.into_iter().find(|(known, ..)| *known == name).map(|(.., flag)| flag)
    }

    pub(super) fn names(self, scheduler: &str) -> Vec<&'static str> {
        let known = Self::NAMES.iter().filter(|(_, owner, _)| owner.is_none_or(|owner| owner == scheduler));
        let mut set: Vec<_> = known.filter(|(.., flag)| self.contains(*flag)).collect();
        set.sort_by_key(|(.., flag)| flag.0);
        set.dedup_by_key(|(.., flag)| flag.0);
        set.into_iter().map(|(name, ..)| *name).collect()
    }

    /// Takes the scheduler flags from the lowest three bits, and ignores higher bits.
    #[must_use]
    pub fn from_bits(bits: u8) -> Self {
        Self(bits & 0b111)
    }

    #[must_use]
    pub fn bits(self) -> u8 {
        self.0
    }

    #[must_use]
    pub fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

impl std::ops::BitOr for Flags {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}
