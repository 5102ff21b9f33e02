//! `send` and `send_hex`: what a monitor sends.

use healthcheck::{Payload, Secret};
use toml::de::DeValue;

use crate::reading::secret::secret;
use crate::reading::section::{Section, collect_all, one_or_many, read};
use crate::report::{Fault, Reported};

/// The maximum payload of a UDP datagram over IPv4, in bytes.
const MAX_PAYLOAD: usize = 65_507;

const TEXT_HELP: &str = r#"write send = "PING\r\n", or send = ["AUTH ", { file = "password" }, "\r\n"]"#;
const HEX_HELP: &str = "write two hexadecimal digits for each byte, for example \"00 ff 1b\"";

pub(super) fn payload(section: &Section<'_>) -> Result<Payload, Reported> {
    let exclusive = section.exclusive("send", "send_hex");
    let text = parts(section, "send", secret(section.directory, TEXT_HELP, |text| Ok(text.into())));
    let bytes = parts(section, "send_hex", secret(section.directory, HEX_HELP, hexadecimal));
    exclusive?;
    let text = text?;
    let bytes = bytes?;
    let payload = Payload { is_hexadecimal: !bytes.is_empty(), parts: [text, bytes].concat() };
    Ok(if payload.has_files() { payload } else { Payload::from(&*payload.expose()) })
}

/// Reads `send` or `send_hex`: a string or secret file, or a list of such parts.
fn parts(
    section: &Section<'_>,
    key: &'static str,
    reader: impl Fn(&DeValue<'_>) -> Result<Secret<Vec<u8>>, Fault>,
) -> Result<Vec<Secret<Vec<u8>>>, Reported> {
    let Some(value) = section.get(key) else { return Ok(Vec::new()) };

    let mut length = 0;
    let mut parts = Vec::new();
    for element in one_or_many(value) {
        let part = read(section.problems, element, &reader).map(|at| at.value);
        if let Ok(bytes) = &part {
            length += bytes.expose().len();
        }
        if length > MAX_PAYLOAD {
            let what = "this payload is too long to send";
            return Err(section.problems.add(value.span().into(), what, "use at most 65507 bytes"));
        }
        parts.push(part);
    }
    collect_all(parts)
}

/// Reads pairs of hexadecimal digits, with or without blanks.
pub(crate) fn hexadecimal(text: &str) -> Result<Vec<u8>, Fault> {
    let digits: Option<Vec<u8>> = text
        .chars()
        .filter(|&c| c != ' ')
        .map(|c| c.to_digit(16).and_then(|digit| u8::try_from(digit).ok()))
        .collect();
    let digits = digits.filter(|digits| digits.len() % 2 == 0);
    let digits = digits.ok_or_else(|| Fault::new("this is not hexadecimal", HEX_HELP))?;
    let (pairs, _) = digits.as_chunks();
    Ok(pairs.iter().map(|[high, low]| high << 4 | low).collect())
}
