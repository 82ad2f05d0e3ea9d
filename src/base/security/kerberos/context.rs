//! GSS-API's frame around Kerberos' messages, and messages with a checksum (RFC 4121).

use super::der;
use super::encryption::{Key, Usage};

/// Kerberos' object id, 1.2.840.113554.1.2.2.
const MECHANISM: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x12, 0x01, 0x02, 0x02];

/// Before the client's request.
pub const REQUEST: [u8; 2] = [1, 0];
/// Before the server's answer.
pub const ANSWER: [u8; 2] = [2, 0];

/// The checksum that carries [`MUTUAL`] and other wishes of the client.
pub const WISHES: i64 = 0x8003;
/// The server must prove itself, too.
pub const MUTUAL: u32 = 2;

/// Both sides keep the order of messages, and their content.
pub const REPLAY_SEQUENCE_INTEGRITY: u32 = 4 | 8 | 32;

/// Puts a message into a frame.
pub fn framed(kind: [u8; 2], message: &[u8]) -> Vec<u8> {
    let mechanism = der::element(der::OBJECT_ID, MECHANISM);
    der::element(der::application(0), &[&mechanism, &kind[..], message].concat())
}

/// The kind of a framed message, and the message.
pub fn unframed(token: &[u8]) -> Option<([u8; 2], &[u8])> {
    let frame = der::open(token, der::application(0))?;
    let (mechanism, rest) = der::read(frame.content)?;
    if mechanism.with_tag(der::OBJECT_ID)?.content != MECHANISM {
        return None;
    }
    rest.split_first_chunk().map(|(kind, message)| (*kind, message))
}

const HEADER: usize = 16;
const KIND: [u8; 2] = [5, 4];

const SENT_BY_ACCEPTOR: u8 = 1;
const IS_ENCRYPTED: u8 = 2;
const HAS_ACCEPTOR_KEY: u8 = 4;

/// What both sides know after they have proved who they are.
pub struct Context {
    pub key: Key,
    /// Whether the server has chosen the key.
    pub has_acceptor_key: bool,
    pub is_acceptor: bool,
    /// The number of the next message to send.
    pub sequence: u64,
}

impl Context {
    fn usage(by_acceptor: bool) -> Usage {
        if by_acceptor { Usage::AcceptorSeal } else { Usage::InitiatorSeal }
    }

    /// Adds a checksum. The message stays readable.
    pub fn wrap(&mut self, message: &[u8]) -> Option<Vec<u8>> {
        let mut flags = if self.is_acceptor { SENT_BY_ACCEPTOR } else { 0 };
        if self.has_acceptor_key {
            flags |= HAS_ACCEPTOR_KEY;
        }
        let mut header = [0; HEADER];
        header[..2].copy_from_slice(&KIND);
        header[2..4].copy_from_slice(&[flags, 0xff]);
        header[8..].copy_from_slice(&self.sequence.to_be_bytes());
        self.sequence += 1;
        let checksum = self.key.checksum(Self::usage(self.is_acceptor), &[message, &header])?;
        header[4..6].copy_from_slice(&u16::try_from(checksum.len()).ok()?.to_be_bytes());
        Some([&header, message, &checksum].concat())
    }

    /// The message of the other side. `None`: the checksum is wrong, or the message is encrypted, which SASL never asks for.
    pub fn unwrap(&self, token: &[u8]) -> Option<Vec<u8>> {
        let (header, body) = token.split_first_chunk::<HEADER>()?;
        let [kind @ .., flags, _, _, _, turned_high, turned_low, _, _, _, _, _, _, _, _] = *header;
        let is_from_other = (flags & SENT_BY_ACCEPTOR != 0) != self.is_acceptor;
        if kind != KIND || !is_from_other || flags & IS_ENCRYPTED != 0 {
            return None;
        }
        // Windows turns the bytes to the right.
        let mut body = body.to_vec();
        let turned = usize::from(u16::from_be_bytes([turned_high, turned_low]));
        let turned = turned.checked_rem(body.len())?;
        body.rotate_left(turned);
        let (message, checksum) =
            body.split_at_checked(body.len().checked_sub(self.key.encryption.checksum_bytes())?)?;
        let mut signed = *header;
        signed[4..8].fill(0);
        let usage = Self::usage(!self.is_acceptor);
        self.key.is_checksum(usage, &[message, &signed], checksum).then(|| message.to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::fuzz;
    use crate::security::kerberos::encryption::Encryption;

    #[test]
    fn a_damaged_token_never_gives_another_message() {
        let key = Key::new(Encryption::Aes256Sha1, &[1; 32]).unwrap();
        let side = |is_acceptor| Context { key: key.clone(), has_acceptor_key: false, is_acceptor, sequence: 7 };
        let token = side(false).wrap(b"message").unwrap();
        assert!(side(true).unwrap(&token).is_some());

        let check = |token: Vec<u8>| {
            assert!(side(true).unwrap(&token).is_none_or(|message| message == b"message"));
            Ok(())
        };
        fuzz::runner(1000).run(&fuzz::damaged(token), check).unwrap();
    }
}
