//! Whether a server's certificate is for the host that a client has connected to, by Java's rules.

use super::certificate::{ip_address, parse};
use rustls::CertificateError;
use rustls::pki_types::ServerName;
use std::net::IpAddr;
use x509_parser::extensions::GeneralName;

/// A certificate without alternative DNS names is for the host in its common name. An IP address has to be an
/// alternative name.
pub fn check(der: &[u8], server: &ServerName<'_>) -> Result<(), CertificateError> {
    let certificate = parse(der)?;
    let alternatives = certificate.subject_alternative_name().map_err(|_| CertificateError::BadEncoding)?;
    let (mut hosts, mut addresses) = (Vec::new(), Vec::new());
    for name in alternatives.iter().flat_map(|names| &names.value.general_names) {
        match name {
            GeneralName::DNSName(host) => hosts.push(*host),
            GeneralName::IPAddress(bytes) => addresses.extend(ip_address(bytes)),
            _ => {}
        }
    }
    if hosts.is_empty() {
        hosts.extend(certificate.subject().iter_common_name().last().and_then(|name| name.as_str().ok()));
    }
    let fits = match server {
        ServerName::DnsName(host) => hosts.iter().any(|name| is_name_for(name, host.as_ref())),
        ServerName::IpAddress(address) => addresses.contains(&IpAddr::from(*address)),
        _ => false,
    };
    if fits {
        return Ok(());
    }
    let presented = hosts.iter().map(|host| host.escape_debug().to_string());
    let presented = presented.chain(addresses.iter().map(IpAddr::to_string)).collect();
    Err(CertificateError::NotValidForNameContext { expected: server.to_owned(), presented })
}

/// `*.example.com` and `kafka-*.example.com` are for `kafka-1.example.com`, but not for `a.kafka-1.example.com`.
pub fn is_name_for(name: &str, host: &str) -> bool {
    let (name, host) = (name.to_ascii_lowercase(), host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase());
    let ends_with_wildcard = name.rsplit('.').next().is_some_and(|last| last.contains('*'));
    !ends_with_wildcard
        && name.split('.').count() == host.split('.').count()
        && name.split('.').zip(host.split('.')).all(|(pattern, label)| is_label_for(pattern, label))
}

fn is_label_for(pattern: &str, label: &str) -> bool {
    let Some((front, rest)) = pattern.split_once('*') else { return pattern == label };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = label.strip_prefix(front).and_then(|label| label.strip_suffix(end));
    let behind = |inner| middle.split('*').try_fold(inner, |rest: &str, piece| Some(rest.split_once(piece)?.1));
    inner.and_then(behind).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stands_for_a_part_of_one_label() {
        for name in ["KAFKA-1.a.test", "*.a.test", "kafka-*.a.test", "*-1.a.test", "k*f*1.a.test", "*.*.test"] {
            assert!(is_name_for(name, "kafka-1.A.test."), "{name}");
        }
        for name in
            ["*", "*.test", "*.kafka-1.a.test", "zk-*.a.test", "kafka-1*-1.a.test", "kafka-1.a.*", "k*x*1.a.test"]
        {
            assert!(!is_name_for(name, "kafka-1.a.test"), "{name}");
        }
        assert!(!is_name_for("*", "localhost"));
    }
}
