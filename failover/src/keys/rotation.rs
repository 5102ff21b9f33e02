//! New keys, and the three steps in which a new key replaces all others.
//!
//! All nodes take a step before any node takes the next one, so the nodes hear each other wherever a rotation stops. Two rotations at once
//! are safe if both visit the nodes in the same order and stop at the first refusal: a node signs only with the key that it accepted last.

use serde::{Deserialize, Serialize};

use super::{Key, KeyRing, Method};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RotationStep {
    Accept,
    Sign,
    /// Forget all other keys.
    Finish,
}

/// A new key. It has no `Debug`, which would print the secret.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Rotation {
    number: u8,
    secret: [u8; 32],
}

impl Rotation {
    /// Returns `None` if all numbers are `used`.
    #[must_use]
    pub fn new(used: &[u8], secret: [u8; 32]) -> Option<Self> {
        (1..=15).find(|number| !used.contains(number)).map(|number| Self { number, secret })
    }

    /// A node's keys after a step. `None` if another rotation has changed them.
    #[must_use]
    pub fn apply(self, step: RotationStep, ring: &KeyRing) -> Option<KeyRing> {
        let key = self.key();
        let mut ring = ring.clone();
        let is_newest =
            ring.keys.last().is_some_and(|last| last.number == key.number && last.secret == key.secret);
        match step {
            RotationStep::Accept => ring.keys.push(key),
            RotationStep::Sign if is_newest => ring.signer = key,
            RotationStep::Finish if is_newest => ring.keys = vec![key],
            RotationStep::Sign | RotationStep::Finish => return None,
        }
        // The parser refuses a number that is invalid or used, and a signer that is missing.
        KeyRing::parse(&ring.to_text()).ok()
    }

    fn key(self) -> Key {
        let secret = self.secret.map(|byte| format!("{byte:02x}")).concat();
        Key { number: self.number, method: Method::Sha256, secret, line: 2 }
    }
}

impl KeyRing {
    /// The keys of a new cluster. `secret` has to be random.
    #[must_use]
    pub fn generate(secret: [u8; 32]) -> Self {
        let signer = Rotation { number: 1, secret }.key();
        Self { keys: vec![signer.clone()], signer }
    }

    /// The content of a keys file, including the secrets.
    #[must_use]
    pub fn to_text(&self) -> String {
        let line = |Key { number, method, secret, .. }: &Key| match method {
            Method::Sha256 => format!("{number} sha256 {secret}\n"),
            Method::Sha1 => format!("{number} sha1 {secret}\n"),
        };
        [format!("auth {}\n", self.signer.number)].into_iter().chain(self.keys.iter().map(line)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_hear_each_other_in_each_order_of_two_rotations() {
        let steps = [RotationStep::Accept, RotationStep::Sign, RotationStep::Finish];
        for (order, second) in
            (0..1_u32 << 12).filter(|it| it.count_ones() == 6).flat_map(|it| [(it, 2), (it, 3)])
        {
            let rotations =
                [Rotation { number: 2, secret: [2; 32] }, Rotation { number: second, secret: [3; 32] }];
            let mut nodes = [(); 2].map(|()| KeyRing::generate([1; 32]));
            let mut progress = [Some(0); 2];
            for which in (0..12).map(|bit| usize::from(order >> bit & 1 == 1)) {
                let Some(done) = progress[which].take() else { continue };
                let Some(ring) = rotations[which].apply(steps[done / 2], &nodes[done % 2]) else { continue };
                nodes[done % 2] = ring;
                progress[which] = Some(done + 1);
                for [from, to] in [[0, 1], [1, 0]] {
                    assert!(
                        nodes[to].keys.iter().any(|it| it.secret == nodes[from].signer.secret),
                        "{order:b}"
                    );
                }
            }
            if order == 0b11_1111 && second == 3 {
                assert!(nodes.iter().all(|it| it.keys == [rotations[0].key()]));
            }
        }
    }
}
