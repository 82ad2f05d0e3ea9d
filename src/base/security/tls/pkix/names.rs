//! The names in certificates, in a form in which they can be compared.

use crate::security::tls::certificate;
use crate::security::tls::der::{self, Element, SET};
use std::fmt;

const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const EMAIL_ADDRESS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1];

const UTF8_STRING: u8 = 0x0c;
const PRINTABLE_STRING: u8 = 0x13;
const BMP_STRING: u8 = 0x1e;

/// A distinguished name. The widest part comes first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory(Vec<Vec<Attribute>>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Attribute {
    id: Vec<u8>,
    tag: u8,
    value: Vec<u8>,
}

impl Directory {
    pub fn read(encoded: &[u8]) -> Option<Self> {
        let part = |part: Element<'_>| {
            let attributes = part.with_tag(SET)?.items()?.into_iter().map(Attribute::read);
            let mut attributes: Vec<_> = attributes.collect::<Option<_>>()?;
            attributes.sort();
            Some(attributes)
        };
        der::sequence(encoded)?.into_iter().map(part).collect::<Option<_>>().map(Self)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn is_within(&self, wider: &Self) -> bool {
        self.0.starts_with(&wider.0)
    }

    /// The narrowest one, in lower case.
    pub fn common_name(&self) -> Option<String> {
        self.texts(COMMON_NAME).last()
    }

    /// In lower case.
    pub fn email_addresses(&self) -> impl Iterator<Item = String> {
        self.texts(EMAIL_ADDRESS)
    }

    fn texts(&self, id: &'static [u8]) -> impl Iterator<Item = String> {
        let text = |attribute: &Attribute| match attribute.tag {
            BMP_STRING => {
                let units: Vec<_> = attribute.value.as_chunks().0.iter().copied().map(u16::from_be_bytes).collect();
                String::from_utf16_lossy(&units).to_lowercase()
            }
            _ => String::from_utf8_lossy(&attribute.value).to_lowercase(),
        };
        self.0.iter().flatten().filter(move |attribute| attribute.id == id).map(text)
    }
}

impl Attribute {
    /// For Java, the two usual kinds of text are the same, and their case and the number of blanks do not count.
    fn read(attribute: Element<'_>) -> Option<Self> {
        let [id, value] = attribute.items()?[..] else { return None };
        let id = id.object_id()?.to_vec();
        if !matches!(value.tag, UTF8_STRING | PRINTABLE_STRING) {
            return Some(Self { id, tag: value.tag, value: value.content.to_vec() });
        }
        let text = String::from_utf8_lossy(value.content).to_lowercase();
        let words: Vec<_> = text.split(' ').filter(|word| !word.is_empty()).collect();
        Some(Self { id, tag: UTF8_STRING, value: words.join(" ").into_bytes() })
    }
}

/// An alternative name, or the base of a name constraint. Texts are in lower case.
#[derive(Clone, Debug)]
pub enum Name {
    Email(String),
    Dns(String),
    Directory(Directory),
    Uri(String),
    /// In a constraint, the mask follows the address.
    Ip(Vec<u8>),
    /// A kind for which no rule says what lies within what, by its tag.
    Other(u8),
}

impl Name {
    pub fn read(name: Element<'_>) -> Option<Self> {
        let text = || String::from_utf8_lossy(name.content).to_ascii_lowercase();
        Some(match name.tag & 0x1f {
            1 => Self::Email(text()),
            2 => Self::Dns(text()),
            4 => Self::Directory(Directory::read(name.content)?),
            6 => Self::Uri(text()),
            7 => Self::Ip(name.content.to_vec()),
            other => Self::Other(other),
        })
    }

    pub fn is_same_kind(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Other(one), Self::Other(other)) => one == other,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Email(address) => write!(f, "the e-mail address {address:?}"),
            Self::Dns(host) => write!(f, "the host name {host:?}"),
            Self::Directory(_) => f.write_str("a distinguished name"),
            Self::Uri(uri) => write!(f, "the URI {uri:?}"),
            Self::Ip(bytes) => match certificate::ip_address(bytes) {
                Some(address) => write!(f, "the IP address {address}"),
                None => f.write_str("an IP address"),
            },
            Self::Other(_) => f.write_str("an alternative name of another kind"),
        }
    }
}
