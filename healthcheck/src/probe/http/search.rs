//! Searches an HTTP response body for the expected content while the body arrives.

use crate::Expected;

/// Searches the first `max_length` bytes of an HTTP body that arrives in pieces.
pub(super) struct Search<'a> {
    /// The content to search for in the HTTP body. `None`: any body passes.
    expected: Option<&'a Expected>,
    max_length: usize,
    /// How many bytes of the HTTP body have arrived, up to `max_length`.
    length: usize,
    /// The HTTP body received so far. Nothing is added once the expected content is found.
    received: Vec<u8>,
    found: bool,
}

impl<'a> Search<'a> {
    pub(super) fn new(expected: Option<&'a Expected>, max_length: usize) -> Self {
        Self { expected, max_length, length: 0, received: Vec::new(), found: expected.is_none() }
    }

    /// Adds the next piece of the HTTP body, ignoring bytes beyond `max_length`.
    pub(super) fn add(&mut self, piece: &[u8]) {
        let piece = piece.get(..self.max_length - self.length).unwrap_or(piece);
        self.length += piece.len();
        if self.found {
            return;
        }
        let Some(expected) = self.expected else { return };
        let searched = self.received.len();
        self.received.extend_from_slice(piece);
        // Text is searched only once, however small the pieces are. A regular expression or a digest may concern all of the body, so they
        // are compared only at the end.
        if let Expected::Contains(bytes) = expected {
            let unsearched = self.received.get(searched.saturating_sub(bytes.len())..);
            self.found = unsearched.is_some_and(|unsearched| expected.is_in(unsearched));
        }
    }

    /// Whether the expected text has been found in the HTTP body so far. Regular expressions and digests are compared only at the end.
    pub(super) fn has_found(&self) -> bool {
        self.found
    }

    /// Whether `max_length` bytes have arrived, so that the rest of the body is not searched.
    pub(super) fn is_full(&self) -> bool {
        self.length == self.max_length
    }

    /// Ends the search of the HTTP body. The error describes the content that the body lacks.
    pub(super) fn finish(&self) -> Result<(), String> {
        match self.expected {
            Some(expected) if !self.found && !expected.is_in(&self.received) => Err(if self.is_full() {
                format!("first {} bytes of the body (max_body) have no {expected}", self.length)
            } else {
                format!("body has no {expected}")
            }),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;
    use regex::bytes::Regex;

    use super::*;

    #[test]
    fn a_search_tells_what_is_known_and_what_is_missing() {
        let bytes = Some(Expected::Contains(b"up".to_vec()));
        let regex = Some(Expected::Matches(Arc::new(Regex::new("^up$").unwrap())));
        // The MD5 digest of "up".
        let digest = Some(Expected::Digest(0x46c4_8bec_0d28_2018_b9d1_67ee_f771_1b2c_u128.to_be_bytes()));
        let behind = Err("first 7 bytes of the body (max_body) have no \"up\"");
        // (name, expected, max_length, pieces, found before the end, full, result)
        let cases: [(_, _, _, &[&[u8]], _, _, _); 11] = [
            ("found", &bytes, 9, &[b"it is up"], true, false, Ok(())),
            ("found across pieces", &bytes, 9, &[b"it is u", b"p"], true, false, Ok(())),
            ("found before", &bytes, 9, &[b"up", b" it is"], true, false, Ok(())),
            ("missing", &bytes, 9, &[b"it is u"], false, false, Err("body has no \"up\"")),
            ("behind the bound", &bytes, 7, &[b"it is up"], false, true, behind),
            ("at the bound", &regex, 2, &[b"u", b"pp"], false, true, Ok(())),
            ("only the end says", &regex, 9, &[b"up"], false, false, Ok(())),
            ("no match", &regex, 9, &[b"upp"], false, false, Err("body has no match of ^up$")),
            ("the same digest", &digest, 9, &[b"u", b"p"], false, false, Ok(())),
            ("anything, not full", &None, 3, &[b"up"], true, false, Ok(())),
            ("anything, full", &None, 3, &[b"up", b"up"], true, true, Ok(())),
        ];
        for (name, expected, max_length, pieces, found, full, result) in cases {
            let mut search = Search::new(expected.as_ref(), max_length);
            for piece in pieces {
                search.add(piece);
            }
            assert_eq!((search.has_found(), search.is_full()), (found, full), "{name}");
            assert_eq!(search.finish(), result.map_err(str::to_owned), "{name}");
        }
    }

    proptest! {
        #[test]
        fn the_result_does_not_depend_on_the_size_of_pieces(
            body in "[ab]{0,20}", expected in "[ab]{0,4}", max_length in 0usize..25, cut in 1usize..8,
        ) {
            let expected = Expected::Contains(expected.into());
            let body = body.as_bytes();
            let mut search = Search::new(Some(&expected), max_length);
            for piece in body.chunks(cut) {
                search.add(piece);
            }
            prop_assert_eq!(search.finish().is_ok(), expected.is_in(&body[..body.len().min(max_length)]));
        }
    }
}
