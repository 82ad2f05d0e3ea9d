//! All keys and files that TLS depends on, read at one moment.

use super::java::{self, JavaOptions};
use super::{Lookup, TlsError};
use aws_lc_rs::digest;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;

pub const KEYSTORE_LOCATION: &str = "ssl.keystore.location";
pub const KEYSTORE_PASSWORD: &str = "ssl.keystore.password";
pub const KEYSTORE_KEY: &str = "ssl.keystore.key";
const KEYSTORE_CHAIN: &str = "ssl.keystore.certificate.chain";
const TRUSTSTORE_LOCATION: &str = "ssl.truststore.location";
const TRUSTSTORE_CERTIFICATES: &str = "ssl.truststore.certificates";
pub const REVOCATION_LISTS: &str = "ottla.ssl.crl.location";

/// A wrong path may name a file of records, or a device without an end.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// The keys whose values are used as they are.
const VALUES: &[&str] = &[
    "ssl.allow.dn.changes",
    "ssl.allow.san.changes",
    "ssl.cipher.suites",
    "ssl.client.auth",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.engine.factory.class",
    "ssl.principal.mapping.rules",
    "ssl.protocol",
    "ssl.provider",
];

/// The key store and the trust change independently, so each has its own error.
#[derive(Clone)]
pub struct Inputs {
    values: BTreeMap<&'static str, Arc<str>>,
    pub java: JavaOptions,
    keystore: Result<Option<Blob>, TlsError>,
    /// `None`: nobody is trusted.
    trust: Result<Option<Trust>, TlsError>,
}

#[derive(Clone)]
pub struct Trust {
    pub store: Option<Blob>,
    pub revocation_lists: Option<Blob>,
}

/// A file, or a text from the configuration.
#[derive(Clone)]
pub struct Blob {
    key: &'static str,
    file: Option<String>,
    pub bytes: Arc<[u8]>,
    pub password: Option<Arc<str>>,
    pub key_password: Option<Arc<str>>,
}

impl Inputs {
    pub fn read(keys: Lookup<'_>) -> Self {
        let values = VALUES.iter().filter_map(|key| Some((*key, keys(key)?))).collect();
        let java = JavaOptions::read(keys);
        Self { values, keystore: keystore(keys), trust: trust(keys, &java).map(Some), java }
    }

    pub fn keystore(&self) -> Result<Option<&Blob>, TlsError> {
        self.keystore.as_ref().map(Option::as_ref).map_err(Clone::clone)
    }

    /// `None` if nobody is trusted.
    pub fn trust(&self) -> Result<Option<&Trust>, TlsError> {
        self.trust.as_ref().map(Option::as_ref).map_err(Clone::clone)
    }

    pub fn with_keystore_of(&self, other: &Self) -> Self {
        Self { keystore: other.keystore.clone(), ..self.clone() }
    }

    pub fn with_trust_of(&self, other: &Self) -> Self {
        Self { trust: other.trust.clone(), ..self.clone() }
    }

    pub fn trusting_nobody(&self) -> Self {
        Self { trust: Ok(None), ..self.clone() }
    }

    /// `None` if the key is not set, or empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.get_even_empty(key).filter(|value| !value.is_empty())
    }

    pub fn get_even_empty(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(|value| value.trim())
    }

    /// Tells whether keys or files have changed. `None` if a file cannot be read.
    pub fn fingerprint(&self) -> Option<Vec<u8>> {
        let mut all = digest::Context::new(&digest::SHA256);
        let mut add = |part: Option<&[u8]>| {
            all.update(&part.map_or(usize::MAX, <[u8]>::len).to_be_bytes());
            all.update(part.unwrap_or_default());
        };
        for (key, value) in &self.values {
            add(Some(key.as_bytes()));
            add(Some(value.as_bytes()));
        }
        let trust = self.trust().ok()?.into_iter();
        let of_trust = trust.flat_map(|trust| [trust.store.as_ref(), trust.revocation_lists.as_ref()]);
        for blob in of_trust.chain([self.keystore().ok()?]) {
            add(blob.map(|blob| &*blob.bytes));
            add(blob.and_then(|blob| blob.password.as_deref()).map(str::as_bytes));
            add(blob.and_then(|blob| blob.key_password.as_deref()).map(str::as_bytes));
        }
        Some(all.finish().as_ref().to_vec())
    }
}

fn password(keys: Lookup<'_>, key: &str) -> Option<Arc<str>> {
    keys(key).map(|password| password.trim().into())
}

fn keystore(keys: Lookup<'_>) -> Result<Option<Blob>, TlsError> {
    let blob = match (keys(KEYSTORE_KEY), keys(KEYSTORE_CHAIN)) {
        (None, None) => Blob::from_file(KEYSTORE_LOCATION, keys(KEYSTORE_LOCATION).as_deref())?,
        (Some(key), Some(chain)) => Some(Blob::from_texts(KEYSTORE_KEY, &[&key, &chain], KEYSTORE_LOCATION, keys)?),
        (Some(_), None) => return Err(missing(KEYSTORE_CHAIN, KEYSTORE_KEY)),
        (None, Some(_)) => return Err(missing(KEYSTORE_KEY, KEYSTORE_CHAIN)),
    };
    let (password, key_password) = (password(keys, KEYSTORE_PASSWORD), password(keys, "ssl.key.password"));
    Ok(blob.map(|blob| Blob { password, key_password, ..blob }))
}

fn trust(keys: Lookup<'_>, java: &JavaOptions) -> Result<Trust, TlsError> {
    let own = match keys(TRUSTSTORE_CERTIFICATES) {
        None => Blob::from_file(TRUSTSTORE_LOCATION, keys(TRUSTSTORE_LOCATION).as_deref())?,
        Some(text) => Some(Blob::from_texts(TRUSTSTORE_CERTIFICATES, &[&text], TRUSTSTORE_LOCATION, keys)?),
    };
    let store = match own {
        Some(blob) => Some(Blob { password: password(keys, "ssl.truststore.password"), ..blob }),
        None => Blob::from_file(java::TRUSTSTORE, java.truststore()?)?
            .map(|blob| Blob { password: java.get(java::TRUSTSTORE_PASSWORD).map(Arc::from), ..blob }),
    };
    let lists = keys(REVOCATION_LISTS).filter(|path| !path.trim().is_empty());
    Ok(Trust { store, revocation_lists: Blob::from_file(REVOCATION_LISTS, lists.as_deref())? })
}

impl Blob {
    pub fn from_file(key: &'static str, path: Option<&str>) -> Result<Option<Self>, TlsError> {
        let Some(path) = path else { return Ok(None) };
        let file = path.trim().to_owned();
        match read_file(&file) {
            Ok(bytes) => Ok(Some(Self::new(key, Some(file), bytes))),
            Err(error) => Err(TlsError::File { key, file, problem: format!("cannot be read: {error}") }),
        }
    }

    fn from_texts(
        key: &'static str,
        texts: &[&str],
        location: &'static str,
        keys: Lookup<'_>,
    ) -> Result<Self, TlsError> {
        if keys(location).is_some() {
            return Err(TlsError::Key { key, problem: format!("and {location} are both set: remove one of them") });
        }
        Ok(Self::new(key, None, texts.join("\n").into_bytes()))
    }

    fn new(key: &'static str, file: Option<String>, bytes: Vec<u8>) -> Self {
        Self { key, file, bytes: bytes.into(), password: None, key_password: None }
    }

    /// `problem` continues a sentence that begins with the file.
    pub fn error(&self, problem: impl Into<String>) -> TlsError {
        let (key, problem) = (self.key, problem.into());
        match self.file.clone() {
            Some(file) => TlsError::File { key, file, problem },
            None => TlsError::Key { key, problem },
        }
    }
}

fn read_file(path: &str) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other(format!("it has more than {} MiB", MAX_FILE_BYTES >> 20)));
    }
    Ok(bytes)
}

fn missing(key: &'static str, other: &str) -> TlsError {
    TlsError::Key { key, problem: format!("is missing, although {other} is set") }
}
