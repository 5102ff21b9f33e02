//! Answers the challenges of MySQL's authentication methods.

use mysql_common::auth::plugins::{AuthProc, ChallengeResponsePlugin, Context, Response};
use mysql_common::crypto::der::{PubKeyFileType, pem_to_der};
use mysql_common::packets::AuthPlugin;

use crate::probe::database::{compute, password_needs_tls};
use crate::probe::{ProbeResult, Result};
use crate::{Code, Database, Secret};

const NONCE_LENGTH: usize = 20;
/// The bytes of an RSA block that the padding (OAEP with SHA-1) and the password's final NUL take.
const RSA_OVERHEAD: usize = 43;

pub(super) struct Authentication {
    method: AuthProc,
    inputs: Inputs,
}

impl Authentication {
    /// Begins a method, and returns the response to the server's nonce.
    pub(super) fn start(method: &AuthPlugin<'_>, nonce: &[u8], login: &Database) -> Result<(Self, Response)> {
        let has_tls = login.tls.is_some();
        match method {
            AuthPlugin::MysqlNativePassword
            | AuthPlugin::CachingSha2Password
            | AuthPlugin::Sha256Password => {
                if nonce.len() != NONCE_LENGTH {
                    return Err(invalid_challenge());
                }
            }
            AuthPlugin::MysqlClearPassword if has_tls => {}
            AuthPlugin::MysqlClearPassword => return Err(password_needs_tls()),
            _ => return Err(unsupported(method)),
        }
        let inputs =
            Inputs { password: login.password.clone().unwrap_or_default(), nonce: nonce.to_vec(), has_tls };
        Self { method: method.init().map_err(|_| unsupported(method))?, inputs }.run(nonce)
    }

    /// Answers a further challenge. That is one byte with the state of the server's cache, or the key for encrypting the password.
    pub(super) async fn answer(self, challenge: Vec<u8>) -> Result<(Self, Response)> {
        if challenge.len() == 1 {
            return self.run(&challenge);
        }
        let encrypt = move || {
            let cause = match modulus_length(&challenge) {
                Some(length) if self.inputs.password.expose().len() + RSA_OVERHEAD <= length => {
                    return self.run(&challenge);
                }
                Some(_) => "password is too long for the server's RSA key; add tls = true",
                None => "server's RSA key is not supported; add tls = true",
            };
            Err(ProbeResult::new(Code::L7Response, cause))
        };
        compute(encrypt).await?
    }

    fn run(mut self, challenge: &[u8]) -> Result<(Self, Response)> {
        let response = self.method.run(&self.inputs, challenge).map_err(|_| invalid_challenge())?;
        Ok((self, response))
    }
}

/// The size of a public key in bytes, if it has the form that MySQL and OpenSSL create: 2048 to 8192 bits, and the exponent 65537.
/// `mysql_common` panics on a damaged key, and does not limit the work for a large one.
fn modulus_length(pem: &[u8]) -> Option<usize> {
    const RSA_ENCRYPTION: &[u8] = b"\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
    const EXPONENT: &[u8] = b"\x02\x03\x01\x00\x01";
    const SEQUENCE: u8 = 0x30;
    const BIT_STRING: u8 = 3;
    const INTEGER: u8 = 2;

    /// The content of a DER value that has a length of two bytes and fills `der`.
    fn content(tag: u8, der: &[u8]) -> Option<&[u8]> {
        let (length, content) = der.strip_prefix(&[tag, 0x82])?.split_first_chunk()?;
        (usize::from(u16::from_be_bytes(*length)) == content.len()).then_some(content)
    }

    let Ok((der, PubKeyFileType::Pkcs8)) = pem_to_der(pem) else { return None };
    let key_info = content(SEQUENCE, &der)?;
    let bits = content(BIT_STRING, key_info.strip_prefix(RSA_ENCRYPTION)?)?;
    let numbers = content(SEQUENCE, bits.strip_prefix(&[0])?)?;
    let modulus = content(INTEGER, numbers.strip_suffix(EXPONENT)?)?.strip_prefix(&[0])?;
    let has_top_bit = matches!(modulus, [0x80..=0xff, ..]);
    let is_usable = has_top_bit && (256..=1024).contains(&modulus.len());
    is_usable.then_some(modulus.len())
}

fn unsupported(method: &AuthPlugin<'_>) -> ProbeResult {
    let name = method.as_bytes().escape_ascii();
    let remedy = "give the account mysql_native_password or caching_sha2_password";
    ProbeResult::new(Code::L7Status, format!("login with {name} is not supported; {remedy}"))
}

fn invalid_challenge() -> ProbeResult {
    ProbeResult::new(Code::L7Response, "invalid challenge during the login")
}

struct Inputs {
    password: Secret,
    nonce: Vec<u8>,
    has_tls: bool,
}

impl Context for &Inputs {
    fn pass(&self) -> &[u8] {
        self.password.expose().as_bytes()
    }

    fn is_ipc_transport(&self) -> bool {
        false
    }

    fn is_tls_transport(&self) -> bool {
        self.has_tls
    }

    fn scramble(&self) -> &[u8] {
        &self.nonce
    }

    fn server_key_pem(&self) -> Option<&[u8]> {
        None
    }
}
