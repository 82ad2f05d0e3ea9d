//! Parses the keys that say where the bucket is. Errors do not repeat a value, because it may hold a password.

use object_store::path::Path;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use crate::config::BrokerConfig;

const FORMS: &str = "s3://name/prefix, gs://name/prefix, az://container/prefix or file:///folder";

pub(super) enum Location {
    Folder(PathBuf),
    Server(Address),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Provider {
    S3,
    Google,
    Azure,
}

pub(super) struct Address {
    pub url: String,
    pub provider: Provider,
    pub name: String,
    /// Empty, or with a slash at its end.
    pub prefix: String,
    pub endpoint: Option<String>,
    pub region: Option<String>,
    /// Whether the bucket's name goes into the host name. `None`: only at Amazon.
    pub is_virtual_hosted: Option<bool>,
}

impl Location {
    pub fn parse(url: &str, config: &BrokerConfig) -> Result<Self, String> {
        let (provider, rest) = match url.split_once("://") {
            Some(("file", path)) if path.starts_with('/') => return Ok(Self::Folder(path.into())),
            Some(("file", _)) => {
                return Err("ottla.bucket.url needs the folder's whole path, with three slashes: file:///folder".into());
            }
            Some(("s3", rest)) => (Provider::S3, rest),
            Some(("gs", rest)) => (Provider::Google, rest),
            Some(("az", rest)) => (Provider::Azure, rest),
            _ => {
                return Err(format!(
                    "ottla.bucket.url must be {FORMS}; the address of a server belongs in ottla.bucket.endpoint"
                ));
            }
        };
        let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let prefix = Path::parse(prefix).ok().filter(|_| is_name(name) && !rest.contains(['?', '#', '@']));
        let prefix = prefix.ok_or(
            "ottla.bucket.url must have only the bucket's name and a prefix; a server belongs in ottla.bucket.endpoint, and keys in the environment",
        )?;
        let address = Address {
            url: url.to_owned(),
            provider,
            name: name.to_owned(),
            prefix: if prefix == Path::default() { String::new() } else { format!("{prefix}/") },
            endpoint: config.bucket_endpoint.as_deref().map(|endpoint| endpoint.trim_end_matches('/').to_owned()),
            region: config.bucket_region.clone(),
            is_virtual_hosted: match config.bucket_addressing_style.as_str() {
                "auto" => None,
                style => Some(style == "virtual"),
            },
        };
        address.check("ottla.bucket.endpoint", "ottla.bucket.region")?;
        Ok(Self::Server(address))
    }
}

impl Address {
    /// The library panics on a malformed address. The arguments say where the two values come from.
    pub fn check(&self, endpoint: &str, region: &str) -> Result<(), String> {
        if !self.endpoint.as_deref().is_none_or(is_endpoint) {
            return Err(format!(
                "{endpoint} must be like https://host or http://host:9000, without a user or password"
            ));
        }
        if !self.region.as_deref().is_none_or(is_name) {
            return Err(format!("{region} must be a name like eu-west-1"));
        }
        Ok(())
    }

    pub fn is_amazon(&self) -> bool {
        self.provider == Provider::S3 && self.endpoint.is_none()
    }

    /// The endpoint as the library wants it: with the bucket's name, if that goes into the host name.
    pub fn s3_endpoint(&self) -> Result<Option<String>, String> {
        let parts = self.endpoint.as_deref().and_then(|endpoint| endpoint.split_once("://"));
        let (Some((scheme, server)), Some(true)) = (parts, self.is_virtual_hosted) else {
            return Ok(self.endpoint.clone());
        };

        let host = server.split([':', '/']).next().unwrap_or_default();
        if host.starts_with('[') || host.parse::<Ipv4Addr>().is_ok() {
            return Err("ottla.bucket.addressing.style=virtual needs an endpoint with a host name".into());
        }
        Ok(Some(format!("{scheme}://{}.{}", self.name, server.trim_end_matches('/'))))
    }

    pub fn is_plaintext(&self) -> bool {
        self.endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http://"))
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

fn is_endpoint(text: &str) -> bool {
    let Some(("http" | "https", rest)) = text.split_once("://") else { return false };
    let mut parts = rest.trim_end_matches('/').split('/');
    let server = parts.next().unwrap_or_default();
    let host = server.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(server, |(host, _)| host);
    let in_brackets = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    in_brackets.map_or_else(|| is_name(host), |host| host.parse::<Ipv6Addr>().is_ok()) && parts.all(is_name)
}
