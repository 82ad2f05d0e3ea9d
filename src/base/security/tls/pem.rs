//! Reads PEM. Like Kafka it takes texts whose line breaks have become spaces, as in a properties file.

use super::store::{Contents, PrivateKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

/// What an error of this module means for the user continues a sentence that begins with the file.
pub fn read(bytes: &[u8], password: Option<&str>) -> Result<Contents, String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "is not a text in PEM format".to_owned())?;
    let mut contents = Contents::default();
    for block in Blocks(text) {
        let (label, body) = block?;
        if label.ends_with("CERTIFICATE") {
            contents.trusted.push(CertificateDer::from(decode(label, body)?));
        } else if label.ends_with("PRIVATE KEY") {
            let key = private_key(label, body, password)?;
            contents.keys.push(PrivateKey { key, chain: Vec::new() });
        }
    }
    Ok(contents)
}

/// All blocks `X509 CRL` in DER, one behind the other.
pub fn revocation_lists(bytes: &[u8]) -> Result<Vec<u8>, String> {
    let text = crate::config::text::decode(bytes).map_err(|_| "is neither DER nor a text in PEM format")?;
    let mut lists = Vec::new();
    for block in Blocks(&text) {
        let (label, body) = block?;
        if label == "X509 CRL" {
            lists.extend(decode(label, body)?);
        }
    }
    Ok(lists)
}

/// Pairs of a label, such as `CERTIFICATE`, and what is between the lines with the label.
struct Blocks<'a>(&'a str);

impl<'a> Iterator for Blocks<'a> {
    type Item = Result<(&'a str, &'a str), String>;

    fn next(&mut self) -> Option<Self::Item> {
        let (_, rest) = self.0.split_once(BEGIN)?;
        self.0 = "";
        let Some((label, rest)) = rest.split_once(DASHES) else {
            return Some(Err("has a line with BEGIN that does not end with -----".into()));
        };
        let Some((body, rest)) = rest.split_once("-----END ") else {
            return Some(Err(format!("ends within the block {label:?}: it is not complete")));
        };
        self.0 = rest;
        Some(Ok((label.trim(), body)))
    }
}

fn decode(label: &str, body: &str) -> Result<Vec<u8>, String> {
    let base64: String = body.split_whitespace().collect();
    STANDARD.decode(base64).map_err(|_| format!("has a block {label:?} that is not valid base64"))
}

fn private_key(label: &str, body: &str, password: Option<&str>) -> Result<PrivateKeyDer<'static>, String> {
    if body.contains("Proc-Type:") {
        return Err("has a private key in an old encrypted form. Convert it with `openssl pkcs8 -topk8`".into());
    }
    let der = decode(label, body)?;
    match label {
        "RSA PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs1(der.into())),
        "EC PRIVATE KEY" => Ok(PrivateKeyDer::Sec1(der.into())),
        "PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs8(der.into())),
        "ENCRYPTED PRIVATE KEY" => match password {
            Some(password) => super::pkcs12::decrypt_key(&der, password),
            None => Err("has an encrypted private key: set ssl.key.password".into()),
        },
        _ => Err(format!("has a private key of the unknown kind {label:?}. Convert it with `openssl pkcs8 -topk8`")),
    }
}
