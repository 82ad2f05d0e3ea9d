//! Elements of ASN.1 in the encoding DER. Reading trusts no length, and makes no copies.

pub const BOOLEAN: u8 = 0x01;
pub const INTEGER: u8 = 0x02;
pub const BIT_STRING: u8 = 0x03;
pub const OCTET_STRING: u8 = 0x04;
pub const OBJECT_ID: u8 = 0x06;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;

/// The bit of a tag that says that the content consists of elements.
pub const CONSTRUCTED: u8 = 0x20;

/// The tag `[number]` of a plain value.
pub const fn field(number: u8) -> u8 {
    0x80 | number
}

/// The tag `[number]` of a value that consists of elements.
pub const fn nested_field(number: u8) -> u8 {
    field(number) | CONSTRUCTED
}

#[derive(Clone, Copy, Debug)]
pub struct Element<'a> {
    pub tag: u8,
    pub content: &'a [u8],
    /// With tag and length.
    pub whole: &'a [u8],
}

/// Reads one element. Returns what comes behind it, too.
pub fn read(bytes: &[u8]) -> Option<(Element<'_>, &[u8])> {
    let (&[tag, first], mut rest) = bytes.split_first_chunk()?;
    let mut length = usize::from(first);
    if first >= 0x80 {
        let count = usize::from(first & 0x7f);
        let (digits, after) = rest.split_at_checked(count).filter(|_| (1..=4).contains(&count))?;
        length = digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit));
        rest = after;
    }
    let (content, rest) = rest.split_at_checked(length)?;
    Some((Element { tag, content, whole: bytes.get(..bytes.len() - rest.len())? }, rest))
}

/// The only element of `bytes`, if it has this tag.
pub fn only(bytes: &[u8], tag: u8) -> Option<Element<'_>> {
    read(bytes).filter(|(_, rest)| rest.is_empty())?.0.with_tag(tag)
}

/// The elements of the sequence that `bytes` is.
pub fn sequence(bytes: &[u8]) -> Option<Vec<Element<'_>>> {
    only(bytes, SEQUENCE)?.items()
}

/// The element with this tag among the fields of a sequence.
pub fn find<'a>(fields: &[Element<'a>], tag: u8) -> Option<Element<'a>> {
    fields.iter().copied().find(|field| field.tag == tag)
}

impl<'a> Element<'a> {
    pub fn with_tag(self, tag: u8) -> Option<Self> {
        (self.tag == tag).then_some(self)
    }

    /// The elements inside. `None` if one of them is not whole.
    pub fn items(self) -> Option<Vec<Self>> {
        let (mut items, mut rest) = (Vec::new(), self.content);
        while !rest.is_empty() {
            let (item, after) = read(rest)?;
            items.push(item);
            rest = after;
        }
        Some(items)
    }

    pub fn object_id(self) -> Option<&'a [u8]> {
        Some(self.with_tag(OBJECT_ID)?.content)
    }

    /// An integer that is not negative.
    pub fn count(self) -> Option<usize> {
        let add = |count: usize, digit: &u8| count.saturating_mul(256).saturating_add(usize::from(*digit));
        (*self.content.first()? < 0x80).then(|| self.content.iter().fold(0, add))
    }

    pub fn is_true(self) -> bool {
        self.content.iter().any(|byte| *byte != 0)
    }

    /// The bytes of a bit string.
    pub fn bits(self) -> Option<&'a [u8]> {
        self.with_tag(BIT_STRING)?.content.get(1..)
    }
}

/// Writes one element.
pub fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let length = &length[length.iter().position(|byte| *byte != 0).unwrap_or(length.len() - 1)..];
    let mut out = vec![tag];
    match length {
        [short] if *short < 0x80 => out.push(*short),
        // A `usize` has at most 8 bytes.
        _ => {
            out.push(0x80 | length.len() as u8);
            out.extend(length);
        }
    }
    out.extend(content);
    out
}
