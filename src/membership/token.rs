//! Tokens, and the list in which a director keeps those that it has issued.

use std::net::IpAddr;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use failover::{BootTime, Role};
use ring::hmac;

use crate::cluster::peers::KeyHash;
use crate::kernel::random;

pub const LIFETIME_MINUTES: u64 = 15;
const LIFETIME: Duration = Duration::from_secs(LIFETIME_MINUTES * 60);
/// A further token ends the oldest one.
const MAX_TOKENS: usize = 16;
const PREFIX: &str = "lvsd1-";

pub(super) type Secret = [u8; 16];

/// What the operator carries to the new machine. It has neither `Debug` nor `Display`, so that it reaches no log.
pub struct Token {
    pub(super) secret: Secret,
    /// Identifies the director that has issued the token.
    pub director: KeyHash,
}

impl Token {
    /// Makes a token that no daemon knows.
    pub fn generate(director: KeyHash) -> std::io::Result<Self> {
        Ok(Self { secret: random()?, director })
    }

    /// Whether a text is this token. The secrets are compared in constant time.
    #[must_use]
    pub fn matches(&self, text: &str) -> bool {
        let tag = hmac::sign(&hmac_key(&self.secret), &[]);
        Self::parse(text)
            .is_some_and(|other| hmac::verify(&hmac_key(&other.secret), &[], tag.as_ref()).is_ok())
    }

    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text.trim().strip_prefix(PREFIX)?).ok()?;
        let (secret, director) = bytes.split_first_chunk()?;
        Some(Self { secret: *secret, director: KeyHash(director.try_into().ok()?) })
    }

    #[must_use]
    pub fn expose(&self) -> String {
        PREFIX.to_owned() + &BASE64_URL_SAFE_NO_PAD.encode([self.secret, self.director.0].concat())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("the token is wrong, or the daemon has restarted since; `lvsd cluster token` makes another one")]
    Wrong,
    #[error("the token has expired; `lvsd cluster token` makes another one")]
    Expired,
    #[error("the token was used already; `lvsd cluster token` makes another one")]
    Used,
    #[error("the token is for a {}; give --witness to both `lvsd cluster token` and `lvsd cluster join`, or to neither", .0.name())]
    OtherRole(Role),
}

/// A machine that presents a token.
#[derive(Clone, Copy)]
pub(super) struct Bearer {
    pub(super) secret: Secret,
    pub(super) role: Role,
    pub(super) key: [u8; 32],
    pub(super) is_member: bool,
}

struct Issued {
    /// Stands in for the secret, and is compared in constant time.
    tag: hmac::Tag,
    role: Role,
    at: BootTime,
    /// The node key of the only machine that may use the token.
    holder: Option<[u8; 32]>,
    /// The address from which the holder has become a member.
    spent_from: Option<IpAddr>,
}

#[derive(Default)]
pub(super) struct Tokens(Vec<Issued>);

impl Tokens {
    pub(super) fn issue(&mut self, secret: &Secret, role: Role, now: BootTime) {
        if self.0.len() == MAX_TOKENS {
            self.0.remove(0);
        }
        let tag = hmac::sign(&hmac_key(secret), &[]);
        self.0.push(Issued { tag, role, at: now, holder: None, spent_from: None });
    }

    /// Whether a machine at this address could have a valid token.
    pub(super) fn is_open_for(&self, from: IpAddr, now: BootTime) -> bool {
        self.0.iter().any(|issued| {
            now.since(issued.at) < LIFETIME && issued.spent_from.is_none_or(|address| address == from)
        })
    }

    /// The holder of a token can repeat its join, but cannot return with that token after its removal.
    pub(super) fn check(&mut self, bearer: &Bearer, now: BootTime) -> Result<(), Refusal> {
        let issued = self.find(bearer).ok_or(Refusal::Wrong)?;
        if now.since(issued.at) >= LIFETIME {
            return Err(Refusal::Expired);
        }
        let has_other_holder = issued.holder.is_some_and(|key| key != bearer.key);
        let was_removed = issued.spent_from.is_some() && !bearer.is_member;
        if has_other_holder || was_removed {
            return Err(Refusal::Used);
        }
        if issued.role != bearer.role {
            return Err(Refusal::OtherRole(issued.role));
        }
        Ok(())
    }

    /// Keeps a checked token for this machine. A member spends it.
    pub(super) fn bind(&mut self, bearer: &Bearer, from: IpAddr) {
        if let Some(issued) = self.find(bearer) {
            issued.holder = Some(bearer.key);
            if bearer.is_member {
                issued.spent_from = Some(from);
            }
        }
    }

    fn find(&mut self, bearer: &Bearer) -> Option<&mut Issued> {
        let key = hmac_key(&bearer.secret);
        self.0.iter_mut().find(|issued| hmac::verify(&key, &[], issued.tag.as_ref()).is_ok())
    }
}

fn hmac_key(secret: &Secret) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, secret)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const BEARER: Bearer = Bearer { secret: [1; 16], role: Role::Witness, key: [2; 32], is_member: false };
    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
    const ELSEWHERE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2));

    fn issued() -> (Tokens, BootTime) {
        let (mut tokens, now) = (Tokens::default(), BootTime::now());
        assert!(!tokens.is_open_for(HERE, now));
        tokens.issue(&BEARER.secret, BEARER.role, now);
        (tokens, now)
    }

    #[test]
    fn only_a_complete_token_is_parsed() {
        let text = Token { secret: [1; 16], director: KeyHash([255; 16]) }.expose();
        assert_eq!(Token::parse(&format!("{text}\n")).unwrap().expose(), text);
        assert!((0..text.len()).all(|end| Token::parse(&text[..end]).is_none()));
        assert!(Token::parse(&format!("{text}A")).is_none());
    }

    #[test]
    fn a_token_needs_its_secret_its_role_and_its_time() {
        let (mut tokens, now) = issued();
        assert_eq!(tokens.check(&Bearer { secret: [0; 16], ..BEARER }, now), Err(Refusal::Wrong));
        let director = Bearer { role: Role::Director, ..BEARER };
        assert_eq!(tokens.check(&director, now), Err(Refusal::OtherRole(Role::Witness)));
        assert_eq!(tokens.check(&BEARER, now + Duration::from_secs(899)), Ok(()));
        assert_eq!(tokens.check(&BEARER, now + LIFETIME), Err(Refusal::Expired));
        assert!(tokens.is_open_for(HERE, now) && !tokens.is_open_for(HERE, now + LIFETIME));
    }

    #[test]
    fn only_the_first_machine_can_repeat_and_not_after_its_removal() {
        let (mut tokens, now) = issued();
        tokens.bind(&BEARER, HERE);
        assert_eq!(tokens.check(&Bearer { key: [3; 32], ..BEARER }, now), Err(Refusal::Used));
        assert_eq!(tokens.check(&BEARER, now), Ok(()));
        let member = Bearer { is_member: true, ..BEARER };
        tokens.bind(&member, HERE);
        assert!(tokens.is_open_for(HERE, now) && !tokens.is_open_for(ELSEWHERE, now));
        assert_eq!(tokens.check(&member, now), Ok(()));
        assert_eq!(tokens.check(&BEARER, now), Err(Refusal::Used));
    }

    #[test]
    fn too_many_tokens_end_the_oldest() {
        let (mut tokens, now) = issued();
        for _ in 0..MAX_TOKENS {
            assert_eq!(tokens.check(&BEARER, now), Ok(()));
            tokens.issue(&[9; 16], Role::Director, now);
        }
        assert_eq!(tokens.check(&BEARER, now), Err(Refusal::Wrong));
    }
}
