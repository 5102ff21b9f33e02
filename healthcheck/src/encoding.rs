//! Decodes text files in the encodings that editors use. All of lvsd uses this decoder, which is here because checks read CA files.
//!
//! Each byte that is not valid UTF-8 is mapped to a Unicode private-use character. Comments can therefore have any encoding, and the
//! original bytes of a value can be recovered.

use std::borrow::Cow;
use std::ops::Range;

/// The base code point for raw bytes: the byte `b` maps to `RAW_BYTES + b`. Only bytes from 0x80 upwards are mapped.
const RAW_BYTES: u32 = 0x10_FF00;

/// Decodes UTF-8 or UTF-16 and strips the byte-order mark. CR-only line endings become LF, as [`str::lines`] expects.
#[must_use]
pub fn decode(bytes: &[u8]) -> Cow<'_, str> {
    let text = characters(bytes);
    if has_cr_line_ends(&text) { text.replace('\r', "\n").into() } else { text }
}

/// Reverses [`decode`] for an edited text: restores the encoding, the byte-order mark and the CR-only line endings of `original`.
#[must_use]
pub fn encode_like(original: &[u8], text: &str) -> Vec<u8> {
    let text = if has_cr_line_ends(&characters(original)) { &text.replace('\n', "\r") } else { text };
    let marked = format!("\u{feff}{text}");
    match original {
        [0xFF, 0xFE, ..] => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        [0xFE, 0xFF, ..] => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        [0xEF, 0xBB, 0xBF, ..] => to_bytes(&marked),
        _ => to_bytes(text),
    }
}

fn characters(bytes: &[u8]) -> Cow<'_, str> {
    match bytes {
        [0xFF, 0xFE, rest @ ..] => from_utf16(rest, u16::from_le_bytes).into(),
        [0xFE, 0xFF, rest @ ..] => from_utf16(rest, u16::from_be_bytes).into(),
        [0xEF, 0xBB, 0xBF, rest @ ..] | rest => from_bytes(rest),
    }
}

fn has_cr_line_ends(text: &str) -> bool {
    text.contains('\r') && !text.contains('\n')
}

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let units = bytes.chunks(2).map(|pair| pair.try_into().map_or(0xFFFD, unit));
    char::decode_utf16(units).map(|decoded| decoded.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
}

/// Decodes UTF-8, and preserves invalid bytes as private-use characters.
#[must_use]
pub fn from_bytes(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = str::from_utf8(bytes) {
        return text.into();
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().filter_map(|byte| char::from_u32(RAW_BYTES + u32::from(*byte))));
    }
    text.into()
}

fn raw_byte(character: char) -> Option<u8> {
    u8::try_from(u32::from(character).checked_sub(RAW_BYTES)?).ok().filter(|byte| !byte.is_ascii())
}

/// Returns the byte range of the first character that stands for a non-UTF-8 byte.
#[must_use]
pub fn find_raw(text: &str) -> Option<Range<usize>> {
    let (start, found) = Some(text).filter(|text| !text.is_ascii())?.match_indices(is_raw).next()?;
    Some(start..start + found.len())
}

/// Whether a character stands for a byte that is not UTF-8.
#[must_use]
pub fn is_raw(character: char) -> bool {
    raw_byte(character).is_some()
}

/// Restores the original bytes of a text that [`from_bytes`] decoded.
#[must_use]
pub fn to_bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for character in text.chars() {
        match raw_byte(character) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes
}

/// Converts decoded text for display. Non-UTF-8 bytes are read as Latin-1, the most common other encoding.
#[must_use]
pub fn readable(text: &str) -> String {
    if text.is_ascii() {
        return text.to_owned();
    }
    text.chars().map(|character| raw_byte(character).map_or(character, char::from)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_encodings_have_the_same_text() {
        let text = "pr\u{ea}t\n\u{1f600}\n";
        let marked = format!("\u{feff}{text}");
        let files = [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            text.replace('\n', "\r").into_bytes(),
        ];
        for file in files {
            assert_eq!(decode(&file), text, "{file:x?}");
            assert_eq!(encode_like(&file, text), file);
        }
    }

    #[test]
    fn other_bytes_are_kept() {
        let bytes = b"Pr\xeat \xc3\xa9 \xff";
        let text = decode(bytes);
        assert_eq!(to_bytes(&text), bytes);
        assert_eq!(readable(&text), "Pr\u{ea}t \u{e9} \u{ff}");
    }
}
