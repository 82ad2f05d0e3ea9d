//! Writes a distinguished name like Java's `X500Principal.getName`, because ACLs and `super.users` compare that text.

use std::fmt::Write as _;
use x509_parser::asn1_rs::{Any, Class, Tag, ToDer};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// The attributes that RFC 2253 has a short name for.
const KEYWORDS: &[(&str, &str)] = &[
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Reads the value of an attribute. `None` if it is no text.
type Decode = fn(&Any<'_>) -> Option<String>;

/// The last part of the name comes first: `CN=alice,OU=sales,O=Example`.
pub fn rfc2253(name: &X509Name<'_>) -> String {
    write_name(name, text)
}

/// The name in Ottla 0.2.0 and older Javas, which take every kind of text for UTF-8. Different subjects can share it.
pub fn garbled_rfc2253(name: &X509Name<'_>) -> String {
    write_name(name, garbled_text)
}

fn write_name(name: &X509Name<'_>, decode: Decode) -> String {
    let mut out = String::new();
    let mut parts: Vec<_> = name.iter_rdn().collect();
    parts.reverse();
    for (at, part) in parts.iter().enumerate() {
        for (index, attribute) in part.iter().enumerate() {
            match (at, index) {
                (0, 0) => {}
                (_, 0) => out.push(','),
                _ => out.push('+'),
            }
            write_attribute(&mut out, attribute, decode);
        }
    }
    out
}

fn write_attribute(out: &mut String, attribute: &AttributeTypeAndValue<'_>, decode: Decode) {
    let oid = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(id, _)| *id == oid).map(|(_, keyword)| *keyword);
    out.push_str(keyword.unwrap_or(&oid));
    out.push('=');
    match (keyword, decode(attribute.attr_value())) {
        (Some(_), Some(text)) => write_escaped(out, &text),
        _ => {
            out.push('#');
            for byte in attribute.attr_value().to_der_vec().unwrap_or_default() {
                // Writing to a string cannot fail.
                let _ = write!(out, "{byte:02x}");
            }
        }
    }
}

/// Invalid text counts as none, so that no two values get the same name.
fn text(value: &Any<'_>) -> Option<String> {
    if value.class() != Class::Universal {
        return None;
    }
    match value.tag() {
        Tag::Utf8String => String::from_utf8(value.data.to_vec()).ok(),
        Tag::PrintableString | Tag::Ia5String | Tag::GeneralString | Tag::T61String => {
            Some(value.data.iter().copied().map(char::from).collect())
        }
        Tag::BmpString => {
            let (units, []) = value.data.as_chunks() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).collect::<Result<_, _>>().ok()
        }
        _ => None,
    }
}

fn garbled_text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String
        | Tag::PrintableString
        | Tag::Ia5String
        | Tag::GeneralString
        | Tag::T61String
        | Tag::BmpString
        | Tag::UniversalString => Some(String::from_utf8_lossy(value.data).into_owned()),
        _ => None,
    }
}

fn write_escaped(out: &mut String, text: &str) {
    let is_blank = |c: char| c == ' ' || c == '\r';
    let leading = text.len() - text.trim_start_matches(is_blank).len();
    let trailing = text.trim_end_matches(is_blank).len();
    for (at, c) in text.char_indices() {
        match c {
            '\0' => out.push_str("\\00"),
            ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => out.extend(['\\', c]),
            _ if at < leading || at >= trailing => out.extend(['\\', c]),
            _ => out.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::fuzz;
    use crate::security::tls::{certificate, pem};
    use proptest::prelude::*;

    /// `names.txt` has what Java writes for the certificates in `names.pem`.
    #[test]
    fn names_are_written_as_java_writes_them() {
        let certificates = pem::read(include_bytes!("fixtures/names.pem"), None).unwrap().trusted;
        let expected: Vec<_> = include_str!("fixtures/names.txt").lines().collect();
        assert_eq!(certificates.len(), expected.len());
        for (der, expected) in certificates.iter().zip(expected) {
            assert_eq!(rfc2253(certificate::parse(der).unwrap().subject()), expected);
        }
    }

    #[test]
    fn no_other_kind_of_text_spells_a_user() {
        for (der, expected) in [
            (&b"\x1e\x04node"[..], Some("\u{6e6f}\u{6465}")),
            (b"\x1e\x03\0an", None),
            (b"\x1c\x04node", None),
            (b"\x8c\x04node", None),
            (b"\x0c\x02n\xff", None),
        ] {
            let (_, value) = <Any<'_> as x509_parser::asn1_rs::FromDer<'_>>::from_der(der).unwrap();
            assert_eq!(text(&value).as_deref(), expected, "{der:?}");
        }
    }

    proptest! {
        #![proptest_config(fuzz::config(2000))]

        #[test]
        fn a_damaged_certificate_is_an_error_or_a_name(which in 0..10usize, at in 0..400usize, byte: u8) {
            let certificates = pem::read(include_bytes!("fixtures/names.pem"), None).unwrap().trusted;
            let mut der = certificates[which % certificates.len()].to_vec();
            let at = at % der.len();
            der[at] = byte;
            if let Ok(certificate) = certificate::parse(&der) {
                rfc2253(certificate.subject());
                certificate::alternative_names(&certificate);
            }
        }
    }
}
