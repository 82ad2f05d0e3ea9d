//! Checks the signatures of certificates and revocation lists, and knows which ones are too weak.

use crate::security::tls::der::{self, Element, SEQUENCE};
use aws_lc_rs::digest;
use x509_parser::num_bigint::BigUint;

const MIN_RSA_BITS: u64 = 2048;
const MAX_RSA_BITS: u64 = 8192;
/// As in aws-lc. A longer one would let a stranger waste processor time.
const MAX_RSA_EXPONENT_BITS: u64 = 33;

const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1];
const RSA_PSS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10];
const MGF1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 8];

/// The error of a signature continues a sentence that begins with what is signed.
fn unsafe_hash(name: &str) -> String {
    format!("is signed with {name}, which is no longer safe: have it signed again with SHA-256 or better")
}

fn unknown() -> String {
    "is signed in a way that Ottla does not know: it knows RSA, ECDSA on P-256, P-384 and P-521, and Ed25519, with \
     SHA-256, SHA-384 or SHA-512"
        .to_owned()
}

/// `key` is a `SubjectPublicKeyInfo`. The text continues a sentence that begins with its certificate.
pub fn weakness_of_key(key: &[u8]) -> Option<String> {
    let bits = Key::read(key)?.rsa()?.modulus.bits();
    (bits < MIN_RSA_BITS).then(|| {
        format!("has an RSA key of {bits} bits, which is no longer safe: make a new one with {MIN_RSA_BITS} or more")
    })
}

/// Whether `key` has signed this certificate or revocation list.
///
/// # Errors
/// Ottla does not check this kind of signature.
pub fn is_signed_by(signed: &[u8], key: &[u8]) -> Result<bool, String> {
    let parts = der::sequence(signed).unwrap_or_default();
    let ([message, algorithm, signature], Some(key)) = (&parts[..], Key::read(key)) else { return Ok(false) };
    let fields = algorithm.items().unwrap_or_default();
    let (Some(id), Some(signature)) = (fields.first(), signature.bits()) else { return Ok(false) };
    match id.content {
        [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 2..=4] => return Err(unsafe_hash("MD5 or an older hash")),
        [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 5] | [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 1] | [0x2b, 14, 3, 2, 29] => {
            return Err(unsafe_hash("SHA-1"));
        }
        RSA_PSS => {
            let pss = Pss::read(fields.get(1))?;
            return Ok(key.rsa().and_then(|key| pss.verify(&key, message.whole, signature)).is_some());
        }
        _ => {}
    }
    let all = webpki::ALL_VERIFICATION_ALGS;
    if !all.iter().any(|known| *known.public_key_alg_id() == *key.algorithm.content) {
        return Err(unknown());
    }
    let mut named = all.iter().filter(|known| *known.signature_alg_id() == *algorithm.content).peekable();
    named.peek().ok_or_else(unknown)?;
    let mut fitting = named.filter(|known| *known.public_key_alg_id() == *key.algorithm.content);
    Ok(fitting.any(|known| known.verify_signature(key.bits, message.whole, signature).is_ok()))
}

struct Key<'a> {
    algorithm: Element<'a>,
    bits: &'a [u8],
}

struct RsaKey {
    modulus: BigUint,
    exponent: BigUint,
}

impl<'a> Key<'a> {
    fn read(key: &'a [u8]) -> Option<Self> {
        let [algorithm, bits] = der::sequence(key)?[..] else { return None };
        Some(Self { algorithm, bits: bits.bits()? })
    }

    fn rsa(&self) -> Option<RsaKey> {
        self.algorithm.items()?.first()?.object_id().filter(|id| [RSA, RSA_PSS].contains(id))?;
        let [modulus, exponent] = der::sequence(self.bits)?[..] else { return None };
        let number = |integer: Element<'_>| BigUint::from_bytes_be(integer.content);
        Some(RsaKey { modulus: number(modulus), exponent: number(exponent) })
    }
}

/// RSASSA-PSS (RFC 8017). aws-lc takes only a salt that is as long as the hash, and openssl makes the longest that fits.
struct Pss {
    hash: &'static digest::Algorithm,
    mask_hash: &'static digest::Algorithm,
    salt_bytes: usize,
}

impl Pss {
    fn read(parameters: Option<&Element<'_>>) -> Result<Self, String> {
        let fields = parameters.and_then(|parameters| parameters.items()).ok_or_else(unknown)?;
        let field = |number| Some(der::read(der::find(&fields, der::nested_field(number))?.content)?.0);
        // SHA-1 is the default of both.
        let (hash, mask) = field(0).zip(field(1)).ok_or_else(|| unsafe_hash("SHA-1"))?;
        let read = || {
            let [generator, mask_hash] = mask.items()?[..] else { return None };
            generator.object_id().filter(|id| *id == MGF1)?;
            let salt_bytes = field(2).map_or(Some(20), Element::count)?;
            Some(Self { hash: sha2(hash)?, mask_hash: sha2(mask_hash)?, salt_bytes })
        };
        read().ok_or_else(unknown)
    }

    /// `None` if the signature is wrong. All numbers are public, so the time that this takes tells nothing.
    fn verify(&self, key: &RsaKey, message: &[u8], signature: &[u8]) -> Option<()> {
        let (bits, number) = (key.modulus.bits(), BigUint::from_bytes_be(signature));
        let is_usable = (MIN_RSA_BITS..=MAX_RSA_BITS).contains(&bits)
            && (2..=MAX_RSA_EXPONENT_BITS).contains(&key.exponent.bits())
            && key.modulus.bit(0);
        if !is_usable || signature.len() as u64 != bits.div_ceil(8) || number >= key.modulus {
            return None;
        }
        let opened = Some(number.modpow(&key.exponent, &key.modulus)).filter(|opened| opened.bits() < bits)?;
        let length = (bits - 1).div_ceil(8);
        let mut encoded = opened.to_bytes_le();
        encoded.resize(usize::try_from(length).ok()?, 0);
        encoded.reverse();
        let encoded = encoded.strip_suffix(&[0xbc])?;
        let (masked, hash) = encoded.split_at_checked(encoded.len().checked_sub(self.hash.output_len())?)?;
        let block = |count: u32| digest::digest(self.mask_hash, &[hash, &count.to_be_bytes()].concat());
        let mask = (0..).flat_map(|count| block(count).as_ref().to_vec());
        let mut plain: Vec<u8> = masked.iter().zip(mask).map(|(byte, mask)| byte ^ mask).collect();
        *plain.first_mut()? &= 0xff_u8 >> (8 * length - (bits - 1));
        let (padding, salt) = plain.split_at_checked(plain.len().checked_sub(self.salt_bytes)?)?;
        let is_padded = padding.strip_suffix(&[1])?.iter().all(|byte| *byte == 0);
        let salted = [&[0; 8], digest::digest(self.hash, message).as_ref(), salt].concat();
        (is_padded && digest::digest(self.hash, &salted).as_ref() == hash).then_some(())
    }
}

fn sha2(algorithm: Element<'_>) -> Option<&'static digest::Algorithm> {
    match algorithm.with_tag(SEQUENCE)?.items()?.first()?.object_id()? {
        [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 1] => Some(&digest::SHA256),
        [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 2] => Some(&digest::SHA384),
        [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 3] => Some(&digest::SHA512),
        _ => None,
    }
}
