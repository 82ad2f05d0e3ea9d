//! Compares the schemas with the decoders of kafka-protocol, and tests the decoders with invalid bytes.

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, RequestKind};
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use super::*;
use crate::protocol::varint;

thread_local! {
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
}

/// Counts the bytes that a thread allocates, so that tests can check the limit.
struct Counting;

#[global_allocator]
static COUNTING: Counting = Counting;

// SAFETY: every call goes to the system's allocator unchanged. Counting uses a thread-local number without a destructor.
#[allow(unsafe_code, reason = "an allocator needs it; this one is only for tests")]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.with(|bytes| bytes.set(bytes.get().wrapping_add(layout.size())));
        // SAFETY: the caller keeps GlobalAlloc's contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller keeps GlobalAlloc's contract.
        unsafe { System.dealloc(pointer, layout) }
    }
}

struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn below(&mut self, bound: usize) -> usize {
        (self.next() % bound as u64) as usize
    }
}

/// Writes random bodies that match a schema.
struct Writer<'r> {
    out: Vec<u8>,
    version: i16,
    flexible: bool,
    random: &'r mut Random,
}

impl Writer<'_> {
    fn fields(&mut self, fields: &'static [Field]) {
        let (untagged, tagged): (Vec<_>, Vec<_>) =
            fields.iter().filter(|field| field.is_in(self.version)).partition(|field| field.tag.is_none());
        untagged.into_iter().for_each(|field| self.field(field));
        if !self.flexible {
            return;
        }
        let known: Vec<_> = tagged.into_iter().filter(|_| self.random.below(2) == 0).collect();
        let unknown = self.random.below(3) as u32;
        varint::put_unsigned(&mut self.out, known.len() as u32 + unknown);
        for field in known {
            let mut inner =
                Writer { out: Vec::new(), version: self.version, flexible: true, random: &mut *self.random };
            inner.field(field);
            let bytes = inner.out;
            varint::put_unsigned(&mut self.out, field.tag.unwrap());
            varint::put_unsigned(&mut self.out, bytes.len() as u32);
            self.out.extend(bytes);
        }
        for tag in 0..unknown {
            varint::put_unsigned(&mut self.out, 1000 + tag);
            varint::put_unsigned(&mut self.out, 3);
            self.out.extend([1, 2, 3]);
        }
    }

    fn field(&mut self, field: &'static Field) {
        if let (Kind::Struct(_), true) = (field.kind, field.is_nullable(self.version)) {
            let there = self.random.below(2) == 0;
            self.out.push(if there { 1 } else { 0xff });
            if !there {
                return;
            }
        }
        self.value(&field.kind);
    }

    fn value(&mut self, kind: &'static Kind) {
        match kind {
            Kind::Bool => self.out.push(self.random.below(2) as u8),
            Kind::Float64 => self.out.extend(1.5f64.to_be_bytes()),
            Kind::String | Kind::Bytes => {
                let length = self.random.below(12);
                match (self.flexible, kind) {
                    (true, _) => varint::put_unsigned(&mut self.out, length as u32 + 1),
                    (false, Kind::String) => self.out.extend((length as i16).to_be_bytes()),
                    (false, _) => self.out.extend((length as i32).to_be_bytes()),
                }
                self.out.extend(std::iter::repeat_n(b'a', length));
            }
            Kind::Array(element) => {
                let count = self.random.below(4);
                crate::protocol::wire::put_length(&mut self.out, self.flexible, count);
                (0..count).for_each(|_| self.value(element));
            }
            Kind::Struct(fields) => self.fields(fields),
            number => (0..number.size().unwrap()).for_each(|_| self.out.push(self.random.next() as u8)),
        }
    }
}

/// A request and a version that kafka-protocol supports.
#[derive(Clone, Copy)]
struct Known {
    key: ApiKey,
    version: i16,
}

impl std::fmt::Debug for Known {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {}", self.key, self.version)
    }
}

impl Known {
    fn request(self) -> &'static schema::Message {
        schema::request(self.key as i16).unwrap()
    }

    fn random_body(self, random: &mut Random) -> Vec<u8> {
        let (request, version) = (self.request(), self.version);
        let mut writer = Writer { out: Vec::new(), version, flexible: request.is_flexible(version), random };
        writer.fields(request.fields);
        writer.out
    }

    fn walk(self, body: &[u8]) -> Result<Walk, GuardError> {
        walk(self.key as i16, self.version, body)
    }

    fn decode(self, body: &mut Bytes) -> Result<RequestKind, String> {
        RequestKind::decode(self.key, body, self.version).map_err(|error| format!("{error:#}"))
    }
}

/// All requests in all versions. `valid_versions` may contain versions that only the response has.
fn each_version() -> impl Iterator<Item = Known> {
    let keys = (0..i16::MAX).filter_map(|key| ApiKey::try_from(key).ok());
    let versions = keys.flat_map(|key| (key.valid_versions().min..=key.valid_versions().max).map(move |v| (key, v)));
    versions.map(|(key, version)| Known { key, version }).filter(|known| {
        known.decode(&mut Bytes::from_static(&[0; 999])).err().is_none_or(|error| !error.contains("not supported"))
    })
}

#[test]
fn the_schema_has_all_that_the_decoders_have() {
    for known in each_version() {
        assert!(known.request().has(known.version), "{known:?}");
        let flexible = known.key.request_header_version(known.version) >= 2;
        assert_eq!(known.request().is_flexible(known.version), flexible, "{known:?}");
    }
    assert!(each_version().count() > 250);
}

#[test]
fn a_walk_ends_where_kafka_protocol_ends() {
    let mut random = Random(0x853c_49e6_748f_ea9b);
    for known in each_version() {
        for _ in 0..30 {
            let body = known.random_body(&mut random);
            let what = || format!("{known:?}: {body:02x?}");
            let walk = known.walk(&body).unwrap_or_else(|error| panic!("{error} {}", what()));
            assert_eq!(walk.consumed, body.len(), "{}", what());
            let mut left = Bytes::from(body.clone());
            let request = known.decode(&mut left).unwrap_or_else(|error| panic!("{error} {}", what()));
            assert!(!left.has_remaining(), "{}", what());
            // Encodes the request again. The bytes can differ: kafka-protocol writes tags in another order and omits defaults.
            let mut encoded = BytesMut::new();
            // Encoding fails if a field has a value, but this version requires its default.
            if request.encode(&mut encoded, known.version).is_ok() {
                assert_eq!(known.walk(&encoded).unwrap().consumed, encoded.len(), "{}", what());
            }
        }
    }
}

#[test]
fn truncated_bodies_are_refused_and_trailing_bytes_ignored() {
    let mut random = Random(0x2545_f491_4f6c_dd1d);
    for known in each_version() {
        let mut body = known.random_body(&mut random);
        for cut in 0..body.len() {
            assert!(known.walk(&body[..cut]).is_err(), "{known:?} cut at {cut}");
        }
        let length = body.len();
        body.extend([7; 9]);
        assert_eq!(known.walk(&body).unwrap().consumed, length);
    }
    assert!(matches!(walk(3, 99, &[]), Err(GuardError::NoSchema { .. })));
    assert!(matches!(walk(-1, 0, &[]), Err(GuardError::NoSchema { .. })));
}

#[test]
fn a_compact_string_is_no_longer_than_another_one() {
    let delete_groups = |name_bytes: usize| {
        let mut body = BytesMut::from(&[2][..]);
        varint::put_unsigned(&mut body, name_bytes as u32 + 1);
        body.extend(std::iter::repeat_n(b'a', name_bytes).chain([0]));
        walk(ApiKey::DeleteGroups as i16, 2, &body)
    };
    assert!(delete_groups(32_767).is_ok());
    assert!(matches!(delete_groups(32_768), Err(GuardError::Wire(WireError::Length { .. }))));
}

#[test]
fn absurd_lengths_are_refused() {
    for length in [i32::MAX, i32::MIN, -2, 1 << 20] {
        assert!(walk(3, 0, &[&length.to_be_bytes()[..], &[0; 100]].concat()).is_err());
    }
    for length in [&[0xff, 0xff, 0xff, 0xff, 0x0f][..], &[0xff; 5], &[0xff; 10]] {
        assert!(walk(3, 9, &[length, &[0; 100]].concat()).is_err());
    }
    // A tagged field with a wrong size: the cluster id of Fetch v12.
    let mut random = Random(99);
    let fetch = Known { key: ApiKey::Fetch, version: 12 };
    let body = loop {
        let body = fetch.random_body(&mut random);
        if body.ends_with(&[1, 0, 4, 4, b'a', b'a', b'a']) {
            break body;
        }
    };
    let mut lie = body.clone();
    let at = lie.len() - 5;
    lie[at] = 3;
    assert!(fetch.walk(&body).is_ok());
    assert!(matches!(fetch.walk(&lie), Err(GuardError::Wire(WireError::TagSize { said: 3, has: 4, .. }))));
}

/// Decoding may allocate this much more than the check says, for an error message or a few structs.
const SLACK_BYTES: usize = 4096;

/// Decodes like `codec`. Fails if that needs more memory than the check says.
fn decode_within_bounds(known: Known, body: Vec<u8>) -> bool {
    let body = Bytes::from(body);
    let Ok(walk) = known.walk(&body) else { return false };
    let before = ALLOCATED.get();
    let decoded = RequestKind::decode(known.key, &mut body.clone(), known.version);
    let taken = ALLOCATED.get().wrapping_sub(before);
    assert!(taken <= walk.decoded_bytes() + SLACK_BYTES, "{known:?}: {taken} bytes for {walk:?}: {body:02x?}");
    decoded.is_ok()
}

#[test]
fn mutated_requests_never_panic_and_stay_within_the_limit() {
    let mut random = Random(0x9e37_79b9_7f4a_7c15);
    let all: Vec<_> = each_version().collect();
    let mut decoded = 0;
    for _ in 0..300_000 {
        let known = all[random.below(all.len())];
        let mut body = known.random_body(&mut random);
        for _ in 0..=random.below(3) {
            let at = random.below(body.len() + 1);
            match random.below(5) {
                0 => body.truncate(at),
                1 => body.insert(at, random.next() as u8),
                2 => body.extend(std::iter::repeat_n(random.next() as u8, random.below(64))),
                _ if at < body.len() => {
                    body[at] = if random.below(2) == 0 {
                        random.next() as u8
                    } else {
                        [0, 1, 0x7f, 0x80, 0xff][random.below(5)]
                    };
                }
                _ => {}
            }
        }
        decoded += usize::from(decode_within_bounds(known, body));
    }
    // The test only means something if enough requests pass the check.
    assert!(decoded > 20_000, "{decoded}");
}

#[test]
fn long_arrays_stay_within_the_limit() {
    // Many schemas read a body of equal bytes as a long array of small elements.
    let mut decoded = 0;
    for known in each_version() {
        for fill in [0u8, 1, 2] {
            for first in [0u8, 1, 0x40, 0x7f] {
                let mut body = vec![fill; 20_000];
                for at in 0..12 {
                    body[at] = first;
                    decoded += usize::from(decode_within_bounds(known, body.clone()));
                    body[at] = fill;
                }
            }
        }
    }
    assert!(decoded > 500, "{decoded}");
}
