//! Reads the metrics that clients push (KIP-714): OpenTelemetry's `MetricsData`, written in protobuf.
//!
//! Kafka's clients push gauges and sums. Everything else in the message is skipped.

use std::borrow::Cow;
use thiserror::Error;

use super::varint;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("the metrics are not in OpenTelemetry's format")]
pub struct OtlpError;

/// One number that a client has measured. It is never NaN: a client sends that when it has nothing to measure.
pub struct Sample<'a> {
    pub name: &'a str,
    pub attributes: Attributes<'a>,
    pub reading: Reading,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Reading {
    Gauge(f64),
    /// How much a counter has grown since the client's last push.
    Growth(f64),
    /// A counter's value since it began.
    Total(f64),
}

/// Names and values, read when they are asked for.
#[derive(Clone, Copy)]
pub struct Attributes<'a> {
    message: &'a [u8],
    /// The number of the field that has them.
    field: u64,
}

impl<'a> Attributes<'a> {
    /// Leaves out lists, maps and bytes.
    pub fn iter(self) -> impl Iterator<Item = (&'a str, Cow<'a, str>)> {
        messages(self.message, self.field).flatten().filter_map(|attribute| {
            let (mut name, mut value) = (None, None);
            for field in Fields(attribute).flatten() {
                match field {
                    (1, Field::Bytes(bytes)) => name = std::str::from_utf8(bytes).ok(),
                    (2, Field::Bytes(any)) => value = Fields(any).flatten().find_map(text),
                    _ => {}
                }
            }
            Some((name?, value?))
        })
    }
}

/// An `AnyValue` as text.
fn text(field: (u64, Field<'_>)) -> Option<Cow<'_, str>> {
    match field {
        (1, Field::Bytes(bytes)) => std::str::from_utf8(bytes).ok().map(Cow::Borrowed),
        (2, Field::Varint(bit)) => Some(Cow::Borrowed(if bit == 0 { "false" } else { "true" })),
        (3, Field::Varint(number)) => Some(Cow::Owned(number.cast_signed().to_string())),
        (4, Field::Fixed(bits)) => Some(Cow::Owned(f64::from_bits(bits).to_string())),
        _ => None,
    }
}

/// What the client says about itself, for example its `group_id`.
pub fn client_attributes(data: &[u8]) -> impl Iterator<Item = (&str, Cow<'_, str>)> {
    let resources = messages(data, 1).flatten().flat_map(|of_resource| messages(of_resource, 1)).flatten();
    resources.flat_map(|resource| Attributes { message: resource, field: 1 }.iter())
}

/// Calls `visit` for each number. After an error, it has seen those before the damage.
pub fn read<'a>(data: &'a [u8], visit: &mut dyn FnMut(Sample<'a>)) -> Result<(), OtlpError> {
    for of_resource in messages(data, 1) {
        for of_scope in messages(of_resource?, 2) {
            for metric in messages(of_scope?, 2) {
                read_metric(metric?, visit)?;
            }
        }
    }
    Ok(())
}

fn read_metric<'a>(metric: &'a [u8], visit: &mut dyn FnMut(Sample<'a>)) -> Result<(), OtlpError> {
    const DELTA: (u64, Field<'_>) = (2, Field::Varint(1));
    let mut name = "";
    for text in messages(metric, 1) {
        name = std::str::from_utf8(text?).map_err(|_| OtlpError)?;
    }
    for field in Fields(metric) {
        match field? {
            (5, Field::Bytes(gauge)) => read_points(name, gauge, Reading::Gauge, visit)?,
            (7, Field::Bytes(sum)) if Fields(sum).flatten().any(|field| field == DELTA) => {
                read_points(name, sum, Reading::Growth, visit)?;
            }
            (7, Field::Bytes(sum)) => read_points(name, sum, Reading::Total, visit)?,
            _ => {}
        }
    }
    Ok(())
}

fn read_points<'a>(
    name: &'a str,
    data: &'a [u8],
    reading: fn(f64) -> Reading,
    visit: &mut dyn FnMut(Sample<'a>),
) -> Result<(), OtlpError> {
    for point in messages(data, 1) {
        let point = point?;
        let mut value = f64::NAN;
        for field in Fields(point) {
            match field? {
                (4, Field::Fixed(bits)) => value = f64::from_bits(bits),
                (6, Field::Fixed(bits)) => value = bits.cast_signed() as f64,
                _ => {}
            }
        }
        if !value.is_nan() {
            visit(Sample { name, attributes: Attributes { message: point, field: 7 }, reading: reading(value) });
        }
    }
    Ok(())
}

/// A protobuf field's value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Field<'a> {
    Varint(u64),
    /// The bits of a number of four or eight bytes.
    Fixed(u64),
    /// A text or a message.
    Bytes(&'a [u8]),
}

/// The fields of a protobuf message with their numbers. Ends after an error.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn varint(&mut self) -> Option<u64> {
        let (value, length) = varint::read_u64(self.0)?;
        self.0 = self.0.get(length..)?;
        Some(value)
    }

    fn fixed<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (bytes, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*bytes)
    }

    fn field(&mut self) -> Option<(u64, Field<'a>)> {
        let tag = self.varint()?;
        let value = match tag & 7 {
            0 => Field::Varint(self.varint()?),
            1 => Field::Fixed(u64::from_le_bytes(self.fixed()?)),
            2 => {
                let length = usize::try_from(self.varint()?).ok()?;
                let (bytes, rest) = self.0.split_at_checked(length)?;
                self.0 = rest;
                Field::Bytes(bytes)
            }
            5 => Field::Fixed(u32::from_le_bytes(self.fixed()?).into()),
            _ => return None,
        };
        Some((tag >> 3, value))
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<(u64, Field<'a>), OtlpError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let field = self.field();
        if field.is_none() {
            self.0 = &[];
        }
        Some(field.ok_or(OtlpError))
    }
}

/// The messages in all fields with this number.
fn messages(message: &[u8], number: u64) -> impl Iterator<Item = Result<&[u8], OtlpError>> {
    Fields(message).filter_map(move |field| match field {
        Ok((found, Field::Bytes(bytes))) if found == number => Some(Ok(bytes)),
        Ok(_) => None,
        Err(error) => Some(Err(error)),
    })
}

/// Writes what clients push, for tests.
#[allow(clippy::unwrap_used, reason = "only tests use it")]
#[cfg(any(test, feature = "testing"))]
pub mod writer {
    use super::{Reading, varint};

    /// A field that is a text or a message.
    pub fn bytes(number: u32, value: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        varint::put_unsigned(&mut out, number << 3 | 2);
        varint::put_unsigned(&mut out, u32::try_from(value.len()).unwrap());
        [out, value.to_vec()].concat()
    }

    fn attributes(number: u32, pairs: &[(&str, &str)]) -> Vec<u8> {
        let one = |(name, value): &(&str, &str)| {
            let value = bytes(2, &bytes(1, value.as_bytes()));
            bytes(number, &[bytes(1, name.as_bytes()), value].concat())
        };
        pairs.iter().flat_map(one).collect()
    }

    /// A metric with one data point.
    pub fn metric(name: &str, labels: &[(&str, &str)], reading: Reading) -> Vec<u8> {
        let (number, value, temporality) = match reading {
            Reading::Gauge(value) => (5, value, None),
            Reading::Growth(value) => (7, value, Some(1)),
            Reading::Total(value) => (7, value, Some(2)),
        };
        let point = [vec![4 << 3 | 1], value.to_le_bytes().to_vec(), attributes(7, labels)].concat();
        // The temporality is behind the points, as in most encoders.
        let data = [bytes(1, &point), temporality.map_or(Vec::new(), |temporality| vec![2 << 3, temporality])].concat();
        [bytes(number, &data), bytes(1, name.as_bytes())].concat()
    }

    pub fn message(client: &[(&str, &str)], metrics: &[Vec<u8>]) -> Vec<u8> {
        let scope: Vec<u8> = metrics.iter().flat_map(|metric| bytes(2, metric)).collect();
        bytes(1, &[bytes(1, &attributes(1, client)), bytes(2, &scope)].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::writer::{bytes, message, metric};
    use super::*;

    type Seen = (String, Vec<(String, String)>, Reading);

    fn seen(data: &[u8]) -> Result<Vec<Seen>, OtlpError> {
        let mut seen = Vec::new();
        read(data, &mut |sample| {
            let attributes = sample.attributes.iter().map(|(name, value)| (name.to_owned(), value.into_owned()));
            seen.push((sample.name.to_owned(), attributes.collect(), sample.reading));
        })?;
        Ok(seen)
    }

    fn sample() -> Vec<u8> {
        let metrics = [
            metric("a.rate", &[("topic", "x"), ("node", "1")], Reading::Gauge(1.5)),
            metric("a.total", &[], Reading::Growth(3.0)),
            metric("b.total", &[], Reading::Total(4.0)),
            metric("nothing.measured", &[], Reading::Gauge(f64::NAN)),
        ];
        message(&[("group_id", "readers")], &metrics)
    }

    #[test]
    fn gauges_and_sums_are_read() {
        let labels = vec![("topic".to_owned(), "x".to_owned()), ("node".to_owned(), "1".to_owned())];
        let wanted = vec![
            ("a.rate".to_owned(), labels, Reading::Gauge(1.5)),
            ("a.total".to_owned(), vec![], Reading::Growth(3.0)),
            ("b.total".to_owned(), vec![], Reading::Total(4.0)),
        ];
        assert_eq!(seen(&sample()), Ok(wanted));
        assert_eq!(client_attributes(&sample()).collect::<Vec<_>>(), [("group_id", Cow::Borrowed("readers"))]);
        assert_eq!(seen(&[]), Ok(vec![]));
    }

    #[test]
    fn integers_and_unknown_fields_are_read() {
        // as_int = -2, start time = 9, an attribute with the number -1, and a field of four bytes that does not exist.
        let attribute = [bytes(1, b"node_id"), bytes(2, &[vec![3 << 3], vec![0xff; 9], vec![1]].concat())].concat();
        let point = [
            vec![6 << 3 | 1],
            (-2i64).to_le_bytes().to_vec(),
            vec![2 << 3 | 1, 9, 0, 0, 0, 0, 0, 0, 0],
            bytes(7, &attribute),
            vec![15 << 3 | 5, 1, 2, 3, 4],
        ]
        .concat();
        let metric = [bytes(1, b"m"), bytes(5, &bytes(1, &point)), bytes(9, b"a histogram")].concat();
        let node = vec![("node_id".to_owned(), "-1".to_owned())];
        assert_eq!(seen(&message(&[], &[metric])), Ok(vec![("m".to_owned(), node, Reading::Gauge(-2.0))]));
    }

    #[test]
    fn damaged_bytes_are_an_error_or_other_metrics_but_never_a_panic() {
        let good = sample();
        assert_eq!(seen(b"no metrics"), Err(OtlpError));
        assert_eq!(seen(&good[..good.len() - 1]), Err(OtlpError));
        for at in 0..good.len() {
            let _ = seen(&good[..at]);
            for bit in 0..8 {
                let mut flipped = good.clone();
                flipped[at] ^= 1 << bit;
                let _ = seen(&flipped);
                let _ = client_attributes(&flipped).count();
            }
        }
    }
}
