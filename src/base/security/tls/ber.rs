//! Turns a PKCS12 file from the encoding BER into DER. Bouncy Castle and Firefox write BER: it leaves lengths open, and
//! cuts strings into pieces.

use super::der::{self, CONSTRUCTED, OBJECT_ID, OCTET_STRING, SEQUENCE};

/// A file has about 12 levels. The limit protects the stack.
const MAX_DEPTH: usize = 32;

/// The content type `data` of PKCS7. In PKCS12, such a string has elements again.
const DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 1];

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Contents {
    /// As they are. The file's checksum is about these bytes.
    Kept,
    Converted,
}

/// `None` if the file is not complete.
pub fn to_der(bytes: &[u8], contents: Contents) -> Option<Vec<u8>> {
    Some(convert(bytes, contents, 0)?.0)
}

/// The first element in DER, and what comes behind it.
fn convert(bytes: &[u8], contents: Contents, depth: usize) -> Option<(Vec<u8>, &[u8])> {
    let (&[tag, length], after_head) = bytes.split_first_chunk().filter(|_| depth < MAX_DEPTH)?;
    if tag & CONSTRUCTED == 0 {
        let (element, rest) = der::read(bytes)?;
        return Some((der::element(tag, element.content), rest));
    }
    let closed = if length == 0x80 { None } else { Some(der::read(bytes)?) };
    let mut inside = closed.map_or(after_head, |(element, _)| element.content);
    let mut items = Vec::new();
    let rest = loop {
        match (closed, inside) {
            (Some((_, rest)), []) | (None, [0, 0, rest @ ..]) => break rest,
            _ => {}
        }
        let (item, after) = convert(inside, contents, depth + 1)?;
        items.push(item);
        inside = after;
    };
    if tag == OCTET_STRING | CONSTRUCTED {
        return Some((der::element(OCTET_STRING, &joined(&items.concat())?), rest));
    }
    if tag == SEQUENCE && items.first() == Some(&der::element(OBJECT_ID, DATA)) {
        convert_data(&mut items, contents, depth)?;
    }
    Some((der::element(tag, &items.concat()), rest))
}

/// Changes the fields of a `ContentInfo` or an `EncryptedContentInfo`.
fn convert_data(fields: &mut [Vec<u8>], contents: Contents, depth: usize) -> Option<()> {
    let pieces = |field: &[u8]| joined(der::only(field, der::nested_field(0))?.content);
    match fields {
        [_, plain] if contents == Contents::Converted => {
            let inner = convert(&pieces(plain)?, contents, depth + 1)?.0;
            *plain = der::element(der::nested_field(0), &der::element(OCTET_STRING, &inner));
        }
        [_, _, encrypted] if encrypted.first() == Some(&der::nested_field(0)) => {
            *encrypted = der::element(der::field(0), &pieces(encrypted)?);
        }
        _ => {}
    }
    Some(())
}

/// The bytes of several octet strings.
fn joined(mut strings: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while !strings.is_empty() {
        let (string, rest) = der::read(strings)?;
        bytes.extend(string.with_tag(OCTET_STRING)?.content);
        strings = rest;
    }
    Some(bytes)
}
