//! Converts requests and responses between the oldest version that kafka-protocol has and the earlier ones, which
//! Kafka 4 has dropped (KIP-896).
//!
//! None of these versions is flexible. A field that the other version lacks is left out, or gets its default.

use bytes::{BufMut, Bytes, BytesMut};

use super::guard;
use super::schema::{self, Field, Kind, Message};
use super::wire::{Reader, WireError, put_length};

/// DescribeConfigsResponse 0 has this flag where later versions have the value's source (KIP-226).
const IS_DEFAULT: &str = "isDefault";
const DEFAULT_SOURCE: i8 = 5;

/// Returns the body in version `to`. Errors: the body is not valid in version `from`.
pub fn convert(message: &'static Message, body: &[u8], from: i16, to: i16) -> Result<Bytes, WireError> {
    let out = BytesMut::with_capacity(body.len() + 16);
    let mut converter = Converter { reader: Reader::new(body, false), from, to, out };
    converter.fields(message.fields)?;
    Ok(converter.out.freeze())
}

struct Converter<'a> {
    reader: Reader<&'a [u8]>,
    from: i16,
    to: i16,
    out: BytesMut,
}

impl Converter<'_> {
    fn fields(&mut self, fields: &'static [Field]) -> Result<(), WireError> {
        for field in fields {
            match (field.is_in(self.from), field.is_in(self.to), field.kind) {
                (true, true, Kind::Array(Kind::Struct(fields))) => self.structs(field.name, fields)?,
                (true, is_kept, _) => {
                    let bytes = guard::take(&mut self.reader, field, self.from)?;
                    if is_kept {
                        self.out.put_slice(bytes);
                    }
                }
                (false, true, _) if field.name == IS_DEFAULT => {
                    let mut ahead = self.reader;
                    self.out.put_u8(u8::from(ahead.i8("configSource")? == DEFAULT_SOURCE));
                }
                (false, true, _) => schema::put_default(field, self.to, false, &mut self.out),
                (false, false, _) => {}
            }
        }
        Ok(())
    }

    fn structs(&mut self, name: &'static str, fields: &'static [Field]) -> Result<(), WireError> {
        let Some(count) = self.reader.nullable_array(name)? else {
            self.out.put_i32(-1);
            return Ok(());
        };
        put_length(&mut self.out, false, count);
        (0..count).try_for_each(|_| self.fields(fields))
    }
}
