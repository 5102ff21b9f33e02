//! Reads damaged configuration files.

use std::panic::catch_unwind;

use fixtures::repository;
use fixtures::toml_files;
use mutation::config;

const CASES: u64 = 20_000;

#[test]
fn damaged_files_cause_no_panic() {
    let read = |directory| -> Vec<Vec<u8>> {
        toml_files(&repository().join(directory)).iter().map(|path| std::fs::read(path).unwrap()).collect()
    };
    let good = [read("configs"), read("tests/config/good")].concat();
    let bad = read("tests/config/bad");
    let case = |seed: u64| {
        let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let base = if random.below(4) == 0 { &bad } else { &good };
        let mut bytes = base[random.below(base.len())].clone();
        let other = &bad[random.below(bad.len())];
        for _ in 0..=random.below(3) {
            damage(&mut random, &mut bytes, other);
        }
        bytes
    };
    let mut valid_count = 0;
    for seed in 1..=CASES {
        let Ok(valid) = catch_unwind(|| config::check(&case(seed))) else {
            panic!("case {seed}:\n{}", String::from_utf8_lossy(&case(seed)));
        };
        valid_count += u64::from(valid);
    }
    // Many files must stay valid, and many must become invalid.
    assert!((1000..CASES - 5000).contains(&valid_count), "{valid_count} valid files");
}

/// Changes, removes or repeats some bytes, or inserts some of another file.
fn damage(random: &mut Random, bytes: &mut Vec<u8>, other: &[u8]) {
    const TOKENS: [&str; 19] = [
        "\"", "'''", "[[", "]]", "[", "]", "{", "}", "=", ",", "\n", "\r", "\t", ".", "-1", "0x", "\u{202e}",
        "\u{feff}", "\0",
    ];
    let at = random.below(bytes.len() + 1);
    let end = (at + random.below(24)).min(bytes.len());
    match random.below(6) {
        0 => bytes.truncate(at),
        1 => drop(bytes.drain(at..end)),
        2 => {
            let copy = bytes[at..end].to_vec();
            bytes.splice(at..at, copy);
        }
        3 => {
            let token = TOKENS[random.below(TOKENS.len())];
            bytes.splice(at..end.min(at + token.len()), token.bytes());
        }
        4 => {
            let from = random.below(other.len() + 1);
            let to = (from + random.below(80)).min(other.len());
            bytes.splice(at..end, other[from..to].iter().copied());
        }
        _ => {
            if let Some(byte) = bytes.get_mut(at) {
                *byte = random.below(256).to_le_bytes()[0];
            }
        }
    }
}

/// Marsaglia's xorshift64. Its seed reproduces a failure.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 % bound as u64).expect("a number below a usize")
    }
}
