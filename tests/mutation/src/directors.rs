//! Datagrams from other directors.

use failover::keys::{Mac, Method};
use failover::wire::{Body, Unverified, encode};

/// Reads `datagram`, both unchanged and with a valid signature. What is written again must have exactly one encoding.
/// Returns whether it is the same datagram: later releases can add to it.
pub fn check(datagram: &[u8]) -> bool {
    let mac = Mac::new(Method::Sha256, b"secret");
    if let Ok(unverified) = Unverified::parse(datagram) {
        let _ = unverified.verify(&mac);
    }

    let signed = [datagram, &mac.sign(datagram)].concat();
    let Some(written) = write_again(&signed, &mac) else { return false };
    assert_eq!(write_again(&written, &mac).as_ref(), Some(&written), "{datagram:?}");
    written == signed
}

fn write_again(datagram: &[u8], mac: &Mac) -> Option<Vec<u8>> {
    let verified = Unverified::parse(datagram).ok()?.verify(mac).ok()?;
    let body = verified.body().ok()?;
    let body = match &body {
        Body::Hello(hello) => Body::Hello(*hello),
        Body::Message(message) => Body::Message(message),
    };
    Some(encode(verified.header(), &body, mac))
}
