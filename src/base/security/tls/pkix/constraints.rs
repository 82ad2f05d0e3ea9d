//! Name constraints: for which names a CA may issue certificates (RFC 5280, section 4.2.1.10).

use super::facts::Facts;
use super::names::Name;
use crate::security::tls::der;
use std::net::IpAddr;

#[derive(Debug)]
pub struct Constraints {
    permitted: Vec<Name>,
    excluded: Vec<Name>,
    /// If not, they allow no name.
    is_understood: bool,
}

impl Constraints {
    pub fn read(value: &[u8]) -> Self {
        let bases = |number| {
            let Some(subtrees) = der::find(&der::sequence(value)?, der::nested_field(number)) else {
                return Some(Vec::new());
            };
            subtrees.items()?.into_iter().map(base).collect()
        };
        match (bases(0), bases(1)) {
            (Some(permitted), Some(excluded)) => Self { permitted, excluded, is_understood: true },
            _ => Self { permitted: Vec::new(), excluded: Vec::new(), is_understood: false },
        }
    }

    /// A kind of name that no permitted subtree has is free.
    fn allow(&self, name: &Name) -> bool {
        let mut permitted = self.permitted.iter().filter(|base| base.is_same_kind(name)).peekable();
        let mut excluded = self.excluded.iter().filter(|base| base.is_same_kind(name));
        (permitted.peek().is_none() || permitted.any(|base| is_within(name, base) == Some(true)))
            && excluded.all(|base| is_within(name, base) == Some(false) && !is_wildcard_for(name, base))
    }
}

/// `None` for a subtree with a minimum or a maximum, and for a whole URI in the place of a host.
fn base(subtree: der::Element<'_>) -> Option<Name> {
    let fields = subtree.items()?;
    let (base, distances) = fields.split_first()?;
    let is_plain = distances.iter().all(|distance| distance.tag == der::field(0) && distance.count() == Some(0));
    Name::read(*base).filter(|base| is_plain && !matches!(base, Name::Uri(host) if host.contains([':', '/'])))
}

/// Checks each certificate of a path against the CAs above it. The error continues a sentence that begins with the
/// first certificate.
pub fn check(path: &[&Facts], anchor: &Facts) -> Result<(), String> {
    for (at, certificate) in path.iter().enumerate() {
        if at > 0 && certificate.is_self_issued() {
            continue;
        }
        // Java ignores the constraints of an anchor. Here they hold, but a user's name is not mistaken for a host.
        let issuers = path.iter().skip(at + 1).map(|issuer| (*issuer, true)).chain([(anchor, false)]);
        for (issuer, with_common_name) in issuers {
            let Some(constraints) = &issuer.constraints else { continue };
            let ca = &issuer.shown_subject;
            if !constraints.is_understood {
                return Err(format!("depends on the CA {ca:?}, whose name constraints cannot be read"));
            }
            if let Some(name) = names(certificate, with_common_name).iter().find(|name| !constraints.allow(name)) {
                let subject = &certificate.shown_subject;
                return Err(format!(
                    "breaks the name constraints of the CA {ca:?}: {subject:?} has {name} outside them"
                ));
            }
        }
    }
    Ok(())
}

/// The names that a certificate can be used for.
fn names(certificate: &Facts, with_common_name: bool) -> Vec<Name> {
    let subject = &certificate.subject;
    let mut names = match &certificate.alternative_names {
        Some(names) => names.clone(),
        None => subject.email_addresses().map(Name::Email).collect(),
    };
    let host = subject.common_name().filter(|_| with_common_name).and_then(|name| match name.parse() {
        Ok(IpAddr::V4(address)) => Some(Name::Ip(address.octets().to_vec())),
        Ok(IpAddr::V6(address)) => Some(Name::Ip(address.octets().to_vec())),
        Err(_) => is_host_name(&name).then_some(Name::Dns(name)),
    });
    if let Some(host) = host.filter(|host| !names.iter().any(|name| name.is_same_kind(host))) {
        names.push(host);
    }
    if !subject.is_empty() {
        names.push(Name::Directory(subject.clone()));
    }
    names
}

/// Wildcards count, because a server can use them in its common name.
fn is_host_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '*');
    name.split('.').all(|label| !label.is_empty() && !label.starts_with('-') && label.chars().all(is_allowed))
}

/// `None` if nobody can tell.
fn is_within(name: &Name, base: &Name) -> Option<bool> {
    Some(match (name, base) {
        (Name::Dns(name), Name::Dns(base)) => match name.strip_suffix(base.as_str()) {
            Some(front) => front.is_empty() || front.ends_with('.') || base.is_empty() || base.starts_with('.'),
            None => false,
        },
        (Name::Email(name), Name::Email(base)) if base.contains('@') => name == base,
        (Name::Email(name), Name::Email(base)) => is_host_within(name.rsplit('@').next()?, base),
        (Name::Uri(uri), Name::Uri(base)) => is_host_within(host_of(uri)?, base),
        (Name::Directory(name), Name::Directory(base)) => name.is_within(base),
        (Name::Ip(address), Name::Ip(base)) => {
            let (network, mask) = base.split_at(base.len() / 2);
            let mut bytes = address.iter().zip(mask).zip(network);
            base.len() == 2 * address.len() && bytes.all(|((byte, mask), network)| byte & mask == *network)
        }
        _ => return None,
    })
}

/// Whether `*.example.com` also stands for the host `base`.
fn is_wildcard_for(name: &Name, base: &Name) -> bool {
    matches!((name, base), (Name::Dns(name), Name::Dns(base)) if crate::security::tls::host::is_name_for(name, base))
}

/// `example.com` is one host, and `.example.com` are the hosts below it.
fn is_host_within(host: &str, base: &str) -> bool {
    if base.starts_with('.') { host.ends_with(base) } else { host == base }
}

fn host_of(uri: &str) -> Option<&str> {
    let authority = uri.split_once(':')?.1.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    authority.rsplit('@').next()?.split(':').next().filter(|host| !host.is_empty())
}
