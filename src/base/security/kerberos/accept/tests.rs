use super::super::context::MUTUAL;
use super::super::keytab::tests::written;
use super::super::tickets::{Grant, Initiated, Request, now};
use super::*;
use crate::security::fuzz;

const SERVICE: &str = "kafka/broker@EXAMPLE.COM";
const KEY: [u8; 32] = [7; 32];

fn principal(text: &str) -> Principal {
    Principal::parse(text, None).unwrap()
}

/// What a KDC would say about a client.
pub struct Kdc {
    pub client: &'static str,
    pub service: &'static str,
    pub key: [u8; 32],
    pub version: u32,
    pub encryption: i64,
    /// Seconds from now.
    pub ends_in: i64,
    pub starts_in: i64,
}

impl Default for Kdc {
    fn default() -> Self {
        let (service, key) = (SERVICE, KEY);
        Self { client: "alice@EXAMPLE.COM", service, key, version: 2, encryption: 18, ends_in: 600, starts_in: -600 }
    }
}

impl Kdc {
    pub fn grant(&self) -> Grant {
        let (client, service, now) = (principal(self.client), principal(self.service), now().0);
        let key = Key::random(Encryption::Aes256Sha1).unwrap();
        let ticket = der::fields(&[
            (0, der::flags(0)),
            (1, key_to_der(&key)),
            (2, der::text(&client.realm)),
            (3, client.to_der()),
            (5, der::time(now + self.starts_in)),
            (7, der::time(now + self.ends_in)),
        ]);
        let own = Key::new(Encryption::Aes256Sha1, &self.key).unwrap();
        let sealed = own.encrypt(Usage::Ticket, &der::element(application(3), &ticket)).unwrap();
        let sealed = der::fields(&[
            (0, der::integer(self.encryption)),
            (1, der::integer(self.version.into())),
            (2, der::octets(&sealed)),
        ]);
        let ticket =
            der::fields(&[(0, der::integer(5)), (1, der::text(&service.realm)), (2, service.to_der()), (3, sealed)]);
        Grant { client, ticket: der::element(application(1), &ticket), key, ends_at: now + self.ends_in }
    }

    fn why(&self, acceptor: &Acceptor) -> String {
        let (_, token) = Initiated::new(&self.grant()).unwrap();
        acceptor.accept(&token, now_ms()).err().unwrap()
    }
}

fn now_ms() -> i64 {
    now().0 * 1000
}

/// Writes the keytab of [`SERVICE`].
pub fn keytab(folder: &Path) -> std::path::PathBuf {
    let path = folder.join("kafka.keytab");
    std::fs::write(&path, written(&[(SERVICE, 1, 18, &[1; 32]), (SERVICE, 2, 18, &KEY)])).unwrap();
    path
}

fn acceptor(folder: &Path) -> Acceptor {
    Acceptor::new(principal(SERVICE), &keytab(folder), Duration::from_secs(300)).unwrap()
}

#[test]
fn both_sides_prove_who_they_are() {
    let folder = tempfile::tempdir().unwrap();
    let acceptor = acceptor(folder.path());
    let (initiated, token) = Initiated::new(&Kdc::default().grant()).unwrap();
    let accepted = acceptor.accept(&token, now_ms()).unwrap();
    assert_eq!(accepted.client, principal("alice@EXAMPLE.COM"));
    let (mut server, mut client) = (accepted.context, initiated.finish(&accepted.answer.unwrap()).unwrap());
    let wrapped = server.wrap(b"hello").unwrap();
    assert_eq!(client.unwrap(&wrapped).unwrap(), b"hello");
    // Nobody can send a message back to its sender, or change it.
    assert_eq!(server.unwrap(&wrapped), None);
    let mut changed = client.wrap(b"hello").unwrap();
    assert_eq!(server.unwrap(&changed).unwrap(), b"hello");
    changed[16] ^= 1;
    assert_eq!(server.unwrap(&changed), None);
    for end in 0..changed.len() {
        assert_eq!(server.unwrap(&changed[..end]), None);
    }
    let (stranger, _) = Initiated::new(&Kdc::default().grant()).unwrap();
    let other = acceptor.accept(&Initiated::new(&Kdc::default().grant()).unwrap().1, now_ms()).unwrap();
    assert!(stranger.finish(&other.answer.unwrap()).err().unwrap().contains("has not proved"));
}

#[test]
fn a_client_that_wants_no_proof_chooses_the_key() {
    let folder = tempfile::tempdir().unwrap();
    let grant = Kdc::default().grant();
    let own_key = Key::random(Encryption::Aes256Sha1).unwrap();
    let mut checksum = [0; 24];
    checksum[0] = 16;
    let request = Request {
        grant: &grant,
        checksum: (context::WISHES, &checksum),
        key: Some(&own_key),
        sequence: Some(77),
        options: 0,
    };
    let (message, _) = request.message(Usage::Authenticator).unwrap();
    let accepted = acceptor(folder.path()).accept(&context::framed(context::REQUEST, &message), now_ms()).unwrap();
    assert!(accepted.answer.is_none() && accepted.context.key == own_key);
    assert_eq!((accepted.context.sequence, MUTUAL), (77, 2));
}

#[test]
fn a_request_is_good_for_one_login_on_one_listener() {
    let folder = tempfile::tempdir().unwrap();
    let (first, second) = (acceptor(folder.path()), acceptor(folder.path()));
    let (_, token) = Initiated::new(&Kdc::default().grant()).unwrap();
    assert!(first.accept(&token, now_ms()).is_ok());
    assert!(second.accept(&token, now_ms()).err().unwrap().contains("came already"));
}

#[test]
fn a_request_that_is_not_as_the_rfc_wants_it_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let grant = Kdc::default().grant();
    let mut checksum = [0; 24];
    checksum[0] = 15;
    let request =
        Request { grant: &grant, checksum: (context::WISHES, &checksum), key: None, sequence: None, options: 0 };
    let (message, _) = request.message(Usage::Authenticator).unwrap();
    let refused = acceptor(folder.path()).accept(&context::framed(context::REQUEST, &message), now_ms());
    assert!(refused.err().unwrap().contains("malformed"));
    // A key with a wrong length is not the same as none.
    let key = der::fields(&[(6, der::fields(&[(0, der::integer(18)), (1, der::octets(&[1; 31]))]))]);
    assert_eq!(der::open(&key, der::SEQUENCE).unwrap().key(6), Some(Err(18)));
}

#[test]
fn the_reason_of_a_refusal_says_what_to_do() {
    let folder = tempfile::tempdir().unwrap();
    let acceptor = acceptor(folder.path());
    for (kdc, expected) in [
        (
            Kdc { service: "kafka/other@EXAMPLE.COM", key: [9; 32], ..Kdc::default() },
            "has a ticket for kafka/other@EXAMPLE.COM, but this listener is kafka/broker@EXAMPLE.COM",
        ),
        (
            Kdc { key: [9; 32], version: 3, ..Kdc::default() },
            "needs version 3 of the key of kafka/broker@EXAMPLE.COM, but the keytab",
        ),
        (Kdc { key: [9; 32], ..Kdc::default() }, "is not the one that the KDC has. Make the keytab again"),
        (Kdc { encryption: 23, ..Kdc::default() }, "has the old encryption arcfour-hmac, which Ottla does not use"),
        (
            Kdc { encryption: 20, ..Kdc::default() },
            "has the encryption aes256-cts-hmac-sha384-192, for which the keytab",
        ),
        (Kdc { ends_in: -400, ..Kdc::default() }, "has expired. The client needs a new one (kinit)"),
        (Kdc { starts_in: 400, ..Kdc::default() }, "is not valid yet"),
    ] {
        let why = kdc.why(&acceptor);
        assert!(why.contains(expected), "{why}");
    }
    let (_, token) = Initiated::new(&Kdc::default().grant()).unwrap();
    let why = |token: &[u8], now_ms| acceptor.accept(token, now_ms).err().unwrap();
    assert!(why(&token, now_ms() + 400_000).contains("s behind this machine's, and Kerberos allows 300 s"));
    assert!(why(&token, now_ms() - 400_000).contains("s ahead of this machine's"));
    assert!(acceptor.accept(&token, now_ms()).is_ok());
    assert!(why(&token, now_ms()).contains("came already"));
    for end in 0..token.len() {
        assert!(acceptor.accept(&token[..end], now_ms()).is_err());
    }
}

/// Whatever is changed in a message, nobody gets in, and nothing panics.
#[test]
fn a_changed_message_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let acceptor = acceptor(folder.path());
    let (_, token) = Initiated::new(&Kdc::default().grant()).unwrap();
    for at in 0..token.len() {
        for change in [1, 0x80, 0xff] {
            let mut changed = token.clone();
            changed[at] ^= change;
            // The names and numbers outside of the encrypted parts prove nothing, and a few may change.
            if let Ok(accepted) = acceptor.accept(&changed, now_ms()) {
                assert_eq!(accepted.client, principal("alice@EXAMPLE.COM"));
            }
        }
    }
}

#[test]
fn no_bytes_make_the_parsers_fail() {
    let folder = tempfile::tempdir().unwrap();
    let acceptor = acceptor(folder.path());
    let (_, token) = Initiated::new(&Kdc::default().grant()).unwrap();
    let check = |token: Vec<u8>| {
        if let Ok(accepted) = acceptor.accept(&token, now_ms()) {
            assert_eq!(accepted.client, principal("alice@EXAMPLE.COM"));
        }
        Ok(())
    };
    fuzz::runner(2000).run(&fuzz::damaged(token), check).unwrap();
}

#[test]
fn a_new_keytab_is_used_without_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let acceptor = acceptor(folder.path());
    let renewed = Kdc { key: [9; 32], version: 3, ..Kdc::default() };
    assert!(renewed.why(&acceptor).contains("needs version 3"));
    let path = folder.path().join("kafka.keytab");
    std::fs::write(&path, written(&[(SERVICE, 2, 18, &KEY), (SERVICE, 3, 18, &[9; 32])])).unwrap();
    for kdc in [renewed, Kdc::default()] {
        assert!(acceptor.accept(&Initiated::new(&kdc.grant()).unwrap().1, now_ms()).is_ok());
    }
}

#[test]
fn a_key_that_was_removed_from_the_keytab_opens_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let (acceptor, path) = (acceptor(folder.path()), folder.path().join("kafka.keytab"));
    let gets_in = || acceptor.accept(&Initiated::new(&Kdc::default().grant()).unwrap().1, now_ms()).is_ok();
    std::fs::write(&path, "half a file").unwrap();
    assert!(gets_in());
    for (left, why) in [
        (written(&[(SERVICE, 3, 18, &[9; 32])]), "needs version 2"),
        (written(&[(SERVICE, 2, 18, &[9; 32])]), "is not the one that the KDC has"),
        (written(&[]), "it is empty"),
    ] {
        keytab(folder.path());
        assert!(gets_in());
        std::fs::write(&path, left).unwrap();
        assert!(Kdc::default().why(&acceptor).contains(why), "{why}");
        std::fs::write(&path, "half a file").unwrap();
        assert!(!gets_in());
    }
    keytab(folder.path());
    assert!(gets_in());
    std::fs::remove_file(&path).unwrap();
    assert!(Kdc::default().why(&acceptor).contains("does not exist"));
}
