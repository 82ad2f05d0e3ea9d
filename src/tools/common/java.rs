//! Details of Java that appear in the tools' output: the order of hash maps, the form of ids, regular expressions. With
//! the same order, scripts and people can compare Ottla's output with Kafka's line by line.

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use regex::Regex;
use uuid::Uuid;

use crate::Fault;

/// `String.hashCode`.
pub fn hash(text: &str) -> i32 {
    text.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

/// `TopicPartition.hashCode`.
pub fn partition_hash(topic: &str, partition: i32) -> i32 {
    31i32.wrapping_mul(31i32.wrapping_add(partition)).wrapping_add(hash(topic))
}

/// The initial capacity of a `HashMap`.
pub const HASH_MAP_BUCKETS: usize = 16;

/// Sorts items in the iteration order of a `HashMap`. `buckets` is the map's initial capacity ([`HASH_MAP_BUCKETS`], or
/// the one it was created with). The map doubles when it is three quarters full.
pub fn hash_map_order<T>(mut items: Vec<T>, buckets: usize, hash: impl Fn(&T) -> i32) -> Vec<T> {
    let mut buckets = buckets.max(1).next_power_of_two();
    while items.len() * 4 > buckets * 3 {
        buckets *= 2;
    }
    let mask = u32::try_from(buckets - 1).unwrap_or(u32::MAX);
    // The sort is stable: items in the same bucket stay in insertion order.
    items.sort_by_key(|item| {
        let hash = hash(item).cast_unsigned();
        (hash ^ (hash >> 16)) & mask
    });
    items
}

/// As in Java, unused bits of the last character may have any value.
const JAVA_BASE64: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// `Uuid.fromString`.
///
/// # Errors
/// Kafka's messages.
pub fn parse_uuid(text: &str) -> Result<Uuid, Fault> {
    if text.len() > 24 {
        let start: String = text.chars().take(24).collect();
        return Err(Fault::thrown(format!(
            "Input string with prefix `{start}` is too long to be decoded as a base64 UUID"
        )));
    }
    let digits = text.trim_end_matches('=');
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if let Some(byte) = digits.bytes().find(|byte| !is_digit(*byte)) {
        return Err(Fault::thrown(format!("Illegal base64 character {byte:x}")));
    }
    match (JAVA_BASE64.decode(digits), digits.len()) {
        (Ok(bytes), _) => Uuid::from_slice(&bytes).map_err(|_| {
            Fault::thrown(format!(
                "Input string `{text}` decoded as {} bytes, which is not equal to the expected 16 bytes of a base64-encoded UUID",
                bytes.len()
            ))
        }),
        (Err(_), 1) => Err(Fault::thrown("Input byte[] should at least have 2 bytes for base64 bytes")),
        (Err(_), _) => Err(Fault::thrown("Last unit does not have enough valid bits")),
    }
}

/// A filter for topic names: one regular expression, or several separated by commas (`TopicFilter.IncludeList`).
#[derive(Clone, Debug)]
pub struct TopicFilter(Regex);

impl TopicFilter {
    /// # Errors
    /// Kafka's message for an invalid regular expression.
    pub fn new(text: &str) -> Result<Self, Fault> {
        let text = text.trim().replace(',', "|").replace(' ', "");
        let text = text.trim_start_matches(['"', '\'']).trim_end_matches(['"', '\'']);
        // Java's `matches` compares the whole name. The text alone must be valid too, or it could close that group.
        match Regex::new(text).and_then(|_| Regex::new(&format!("^(?:{text})$"))) {
            Ok(regex) => Ok(Self(regex)),
            Err(_) => Err(Fault::thrown(format!("{text} is an invalid regex."))),
        }
    }

    pub fn allows(&self, topic: &str) -> bool {
        self.0.is_match(topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::uuid_text;

    #[test]
    fn hashes_are_java_s() {
        assert_eq!((hash(""), hash("a"), hash("cleanup.policy")), (0, 97, -537_988_164));
        assert_eq!(partition_hash("a", 2), 31 * 33 + 97);
    }

    #[test]
    fn maps_are_walked_over_as_in_java() {
        let order = |words: &[&'static str], buckets| hash_map_order(words.to_vec(), buckets, |word| hash(word));
        // The order in which Java prints a new HashMap with these keys.
        assert_eq!(
            order(&["isFuture", "size", "offsetLag", "partition"], 16),
            ["partition", "size", "offsetLag", "isFuture"]
        );
        assert_eq!(order(&["version", "brokers"], 16), ["brokers", "version"]);
        assert_eq!(order(&["b", "a"], 1), ["a", "b"]);
    }

    #[test]
    fn ids_are_written_and_read() {
        for bits in [0, 1, u128::MAX, 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef] {
            let id = Uuid::from_u128(bits);
            assert_eq!(parse_uuid(&uuid_text(id)).unwrap(), id);
        }
        assert_eq!(parse_uuid("short").unwrap_err().message(""), "Last unit does not have enough valid bits");
        assert!(parse_uuid("shorts").unwrap_err().message("").contains("4 bytes"));
        assert!(parse_uuid("AAAAAAAAAAAAAAAAAAAA+Q").is_err());
        assert!(parse_uuid("AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA").is_err());
    }

    #[test]
    fn filters_take_lists_and_quotes() {
        let filter = TopicFilter::new(" 'a.*, b'").unwrap();
        assert!(filter.allows("abc") && filter.allows("b") && !filter.allows("bc") && !filter.allows("xa"));
        assert_eq!(TopicFilter::new("*").unwrap_err().message(""), "* is an invalid regex.");
        assert!(TopicFilter::new("a)|(b").is_err());
    }
}
