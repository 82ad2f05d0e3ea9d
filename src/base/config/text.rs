//! Decodes text files that people wrote. Windows' tools save UTF-16: PowerShell's `>`, and Notepad as "Unicode".

use std::path::Path;
use std::{fs, io};

/// Reads a file and decodes it: see [`decode`].
pub fn read(path: &Path) -> io::Result<String> {
    decode(&fs::read(path)?).map_err(not_text)
}

/// As [`read`], for tasks: the runtime's thread does not wait for the disk.
pub async fn read_async(path: &Path) -> io::Result<String> {
    decode(&tokio::fs::read(path).await?).map_err(not_text)
}

fn not_text(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// The text of a file, without its byte-order mark. Without a mark, a file that is not UTF-8 is read as ISO-8859-1, as
/// Java reads properties files.
///
/// # Errors
/// A sentence with the line, if the file has bytes that no text has.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match utf16(bytes) {
        Some(units) => String::from_utf16(&units).map_err(|_| "the file is not valid UTF-16: save it as UTF-8")?,
        None => match std::str::from_utf8(bytes) {
            Ok(text) => text.trim_start_matches('\u{feff}').to_owned(),
            Err(_) => bytes.iter().map(|byte| char::from(*byte)).collect(),
        },
    };
    match text.split('\n').position(|line| line.contains('\0')) {
        // PowerShell's `>>` adds UTF-16 to a file of another encoding.
        Some(at) => {
            Err(format!("line {} is not text, or has another encoding than the others: save the file as UTF-8", at + 1))
        }
        None => Ok(text),
    }
}

/// The code units behind a byte-order mark of UTF-16, or without a mark if the first character is one of ASCII. An odd byte
/// at the end becomes a unit that makes the text invalid.
fn utf16(bytes: &[u8]) -> Option<Vec<u16>> {
    let (rest, from_pair): (_, fn([u8; 2]) -> u16) = match bytes {
        [0xff, 0xfe, rest @ ..] => (rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => (rest, u16::from_be_bytes),
        [1..=0x7f, 0, ..] => (bytes, u16::from_le_bytes),
        [0, 1..=0x7f, ..] => (bytes, u16::from_be_bytes),
        _ => return None,
    };
    const LONE_SURROGATE: u16 = 0xd800;
    let unit = |pair: &[u8]| <[u8; 2]>::try_from(pair).map_or(LONE_SURROGATE, from_pair);
    Some(rest.chunks(2).map(unit).collect())
}

/// Text as Windows' tools save it, for tests.
#[cfg(any(test, feature = "testing"))]
pub fn as_utf16(text: &str) -> Vec<u8> {
    "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_gives_the_same_text() {
        let text = "node.id=1\r\nbroker.rack=Köln 😀\r\n";
        let big_endian: Vec<u8> = as_utf16(text).chunks(2).flat_map(|pair| [pair[1], pair[0]]).collect();
        let with_mark = [b"\xef\xbb\xbf", text.as_bytes()].concat();
        for bytes in [text.as_bytes(), &with_mark, &as_utf16(text), &as_utf16(text)[2..], &big_endian, &big_endian[2..]]
        {
            assert_eq!(decode(bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(decode(b"a=\xe9").as_deref(), Ok("a=é"));
        assert_eq!(decode(b"").as_deref(), Ok(""));
        assert_eq!(decode(b"\xff\xfe").as_deref(), Ok(""));
    }

    #[test]
    fn what_is_not_text_is_refused() {
        let mixed = [b"node.id=1\n", &as_utf16("log.dirs=/data\n")[2..]].concat();
        assert!(decode(&mixed).unwrap_err().starts_with("line 2 "), "{:?}", decode(&mixed));
        assert!(decode(b"\xff\xfea").unwrap_err().contains("UTF-16"));
        assert!(decode(b"\x7fELF\x02\x01\x01\0").unwrap_err().contains("line 1"));
    }
}
