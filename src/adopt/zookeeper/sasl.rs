//! The login at ZooKeeper: SASL with DIGEST-MD5 (RFC 2831). No error shows the password, or a hash of it.

use md5::{Digest, Md5};
use std::path::Path;
use std::sync::Arc;

use crate::config::kafka_folder::{ZOOKEEPER_PASSWORD, ZOOKEEPER_USER};
use crate::config::{Settings, java_options, text};
use crate::security::sasl::jaas;

/// Every ZooKeeper has this service and host name.
pub(super) const DIGEST_URI: &str = "zookeeper/zk-sasl-md5";

pub(super) struct Credentials {
    pub user: Arc<str>,
    password: Arc<str>,
}

pub(super) struct Response {
    pub token: String,
    /// What a server answers if it knows the password, too.
    pub proof: String,
}

impl Credentials {
    /// Finds them as Kafka does. `options` are Java's. The error is a part of a sentence.
    pub fn find(settings: &Settings, options: &str) -> Result<Option<Self>, String> {
        let property = |name| java_options::property(options, name);
        if property("zookeeper.sasl.client").is_some_and(|value| !value.eq_ignore_ascii_case("true")) {
            return Ok(None);
        }

        let name = property("zookeeper.sasl.clientconfig").unwrap_or("Client");
        let path = settings.jaas_file().map(Path::to_owned).or_else(|| java_options::jaas_file(options));
        let section = path.map_or(Ok(None), |path| read_section(&path, name, options));
        if let Ok(Some(section)) = &section {
            let (user, password) = jaas::any_user_and_password(section).ok_or_else(|| {
                format!("the JAAS section {name} has no username and password, and Ottla has no Kerberos for ZooKeeper")
            })?;
            return Ok(Some(Self { user, password }));
        }

        // With these settings, the options may name a file that only Bitnami's own image writes.
        let setting = |key| settings.get(key).filter(|value| !value.is_empty()).map(Arc::<str>::from);
        match setting(ZOOKEEPER_USER).zip(setting(ZOOKEEPER_PASSWORD)) {
            Some((user, password)) => Ok(Some(Self { user, password })),
            None => section.map(|_| None),
        }
    }

    /// `None` if the challenge is not one of DIGEST-MD5.
    pub fn respond(&self, challenge: &[u8], uri: &str, cnonce: &str) -> Option<Response> {
        let challenge = std::str::from_utf8(challenge).ok()?;
        let realm = directive(challenge, "realm")?;
        let nonce = directive(challenge, "nonce")?;

        let secret = Md5::digest([&*self.user, realm, &*self.password].map(latin1_or_utf8).join(&b':'));
        let key = md5_hex(&[&secret[..], nonce.as_bytes(), cnonce.as_bytes()].join(&b':'));
        let sign = |method: &str| {
            let request = md5_hex(format!("{method}:{uri}").as_bytes());
            md5_hex(format!("{key}:{nonce}:00000001:{cnonce}:auth:{request}").as_bytes())
        };

        let user = self.user.replace('\\', "\\\\").replace('"', "\\\"");
        let token = format!(
            r#"charset=utf-8,username="{user}",realm="{realm}",nonce="{nonce}",nc=00000001,cnonce="{cnonce}",digest-uri="{uri}",response={},qop=auth"#,
            sign("AUTHENTICATE")
        );
        Some(Response { token, proof: format!("rspauth={}", sign("")) })
    }
}

fn read_section(path: &Path, name: &str, options: &str) -> Result<Option<Arc<str>>, String> {
    let file = text::read(path).map_err(|error| format!("the JAAS file {} cannot be read: {error}", path.display()))?;
    let property = |key: &str| java_options::system_property(options, key).map(Arc::from);
    jaas::section(&file, &[name], &property).map_err(|error| error.to_string())
}

/// ZooKeeper's realm and nonce have no commas or escapes.
fn directive<'a>(challenge: &'a str, name: &str) -> Option<&'a str> {
    challenge.split(',').find_map(|part| part.trim().strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"'))
}

/// The RFC hashes a text as ISO 8859-1 if that has all its characters.
fn latin1_or_utf8(text: &str) -> Vec<u8> {
    text.chars().map(u8::try_from).collect::<Result<_, _>>().unwrap_or_else(|_| text.as_bytes().to_vec())
}

fn md5_hex(bytes: &[u8]) -> String {
    format!("{:032x}", u128::from_be_bytes(Md5::digest(bytes).into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_the_rfc_holds() {
        let chris = Credentials { user: "chris".into(), password: "secret".into() };
        let respond = |challenge: &[u8]| chris.respond(challenge, "imap/elwood.innosoft.com", "OA6MHXh6VqTrRk");

        let response = respond(br#"realm="elwood.innosoft.com",nonce="OA6MG9tEQGm2hh",qop="auth""#).unwrap();
        assert!(response.token.contains("response=d388dad90d4bbd760a152321f2143af7,"));
        assert_eq!(response.proof, "rspauth=ea40f60335c427b5527b84dbabcdfffd");
        assert!(respond(b"\xff").is_none() && respond(br#"realm="a",nonce=""#).is_none());
    }

    #[test]
    fn javas_options_choose_the_section() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let sections = r#"
            Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="a" password="x"; };
            Plain { org.apache.kafka.common.security.plain.PlainLoginModule required username="b" password="x"; };
            Tickets { com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true; };"#;
        std::fs::write(&file, sections).unwrap();
        let user = |more: &str| {
            let options = format!("-D{}={} {more}", java_options::JAAS_FILE, file.path().display());
            Credentials::find(&Settings::default(), &options).map(|found| found.map(|found| found.user))
        };

        assert_eq!(user(""), Ok(Some("a".into())));
        assert_eq!(user("-Dzookeeper.sasl.clientconfig=Plain"), Ok(Some("b".into())));
        assert_eq!(user("-Dzookeeper.sasl.clientconfig=Missing"), Ok(None));
        assert_eq!(user("-Dzookeeper.sasl.client=false"), Ok(None));
        assert!(user("-Dzookeeper.sasl.clientconfig=Tickets").unwrap_err().contains("Kerberos"));
    }
}
