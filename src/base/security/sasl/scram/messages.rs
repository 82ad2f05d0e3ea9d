//! Reads the four messages of SCRAM. They arrive before login, so nothing here trusts them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Before the first message's own text: no channel binding, no other identity.
pub const NO_BINDING: &str = "n,,";

/// The only extension that means something in Kafka: the user name is a delegation token's id.
const TOKEN_AUTH: &str = "tokenauth";

#[derive(Debug, PartialEq, Eq)]
pub struct ClientFirst<'a> {
    /// `n,,` or `n,a=NAME,`. The client repeats it in its second message.
    pub header: &'a str,
    /// What both sides sign.
    pub bare: &'a str,
    /// Whom the client wants to be. Mostly missing.
    pub wanted_identity: Option<String>,
    pub user: String,
    pub nonce: &'a str,
    pub is_token: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub struct ServerFirst<'a> {
    pub nonce: &'a str,
    pub salt: Vec<u8>,
    pub iterations: i32,
}

#[derive(Debug, PartialEq, Eq)]
pub struct ClientFinal<'a> {
    /// What both sides sign.
    pub without_proof: &'a str,
    /// The header of the client's first message.
    pub header: Vec<u8>,
    pub nonce: &'a str,
    pub proof: Vec<u8>,
}

/// `None` stands for every message that the RFC does not allow, and for every mandatory extension.
pub fn client_first(message: &[u8]) -> Option<ClientFirst<'_>> {
    let message = text(message)?;
    let (binding, rest) = message.split_once(',')?;
    let (identity, bare) = rest.split_once(',')?;
    let header = message.strip_suffix(bare)?;
    let wanted_identity = match identity {
        "" => None,
        name => Some(unescape(name.strip_prefix("a=")?)?),
    };
    let mut fields = bare.split(',');
    let user = unescape(fields.next()?.strip_prefix("n=")?)?;
    let nonce = fields.next()?.strip_prefix("r=").filter(|nonce| is_nonce(nonce))?;
    let mut is_token = false;
    for field in fields {
        let (name, value) = extension(field)?;
        is_token |= name == TOKEN_AUTH && value.eq_ignore_ascii_case("true");
    }
    (binding == "n").then_some(ClientFirst { header, bare, wanted_identity, user, nonce, is_token })
}

pub fn server_first(message: &[u8]) -> Option<ServerFirst<'_>> {
    let mut fields = text(message)?.split(',');
    let nonce = fields.next()?.strip_prefix("r=").filter(|nonce| is_nonce(nonce))?;
    let salt = STANDARD.decode(fields.next()?.strip_prefix("s=")?).ok()?;
    let iterations = fields.next()?.strip_prefix("i=").filter(|digits| digits.bytes().all(|b| b.is_ascii_digit()))?;
    fields.all(|field| extension(field).is_some()).then_some(())?;
    Some(ServerFirst { nonce, salt, iterations: iterations.parse().ok()? })
}

pub fn client_final(message: &[u8]) -> Option<ClientFinal<'_>> {
    let (without_proof, proof) = text(message)?.rsplit_once(",p=")?;
    let mut fields = without_proof.split(',');
    let header = STANDARD.decode(fields.next()?.strip_prefix("c=")?).ok()?;
    let nonce = fields.next()?.strip_prefix("r=").filter(|nonce| is_nonce(nonce))?;
    fields.all(|field| extension(field).is_some()).then_some(())?;
    Some(ClientFinal { without_proof, header, nonce, proof: STANDARD.decode(proof).ok()? })
}

/// The server's signature, or the word with which it refuses.
pub fn server_final(message: &[u8]) -> Option<Result<Vec<u8>, &str>> {
    let message = text(message)?;
    if let Some(error) = message.strip_prefix("e=") {
        return Some(Err(error));
    }
    let mut fields = message.split(',');
    let signature = STANDARD.decode(fields.next()?.strip_prefix("v=")?).ok()?;
    fields.all(|field| extension(field).is_some()).then_some(Ok(signature))
}

fn text(message: &[u8]) -> Option<&str> {
    std::str::from_utf8(message).ok().filter(|text| !text.contains('\0'))
}

fn is_nonce(nonce: &str) -> bool {
    !nonce.is_empty() && nonce.bytes().all(|byte| byte.is_ascii_graphic())
}

/// An attribute that this side may ignore. `m` marks one that it must not ignore.
fn extension(field: &str) -> Option<(&str, &str)> {
    let (name, value) = field.split_once('=')?;
    let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphabetic());
    (is_name && name != "m" && !value.is_empty()).then_some((name, value))
}

/// A name as SCRAM writes it: `=2C` is a comma, and `=3D` is an equals sign.
pub fn escape(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

pub fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut plain = parts.next()?.to_owned();
    for part in parts {
        let (sign, rest) = match part.get(..2)? {
            "2C" => (',', part.get(2..)?),
            "3D" => ('=', part.get(2..)?),
            _ => return None,
        };
        plain.push(sign);
        plain.push_str(rest);
    }
    (!plain.is_empty()).then_some(plain)
}
