use super::client::ScramLogin;
use super::messages::{client_final, client_first, escape, server_final, server_first};
use super::*;
use crate::security::fuzz::runner;
use crate::security::sasl::server::{ScramUser, Step, Users};
use crate::security::sasl::tests::TestUsers;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;

fn user(hash: ScramHash, password: &str, salt: &[u8]) -> ScramUser {
    let credential = ScramCredential::from_password(hash, password, 4096, salt.to_vec());
    ScramUser { credential, owner: None, expires_at_ms: None }
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

/// RFC 7677, section 3.
const FIRST: &[u8] = b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
const SERVER_FIRST: &str = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
const FINAL: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                     p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
const SERVER_FINAL: &str = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

fn rfc_users() -> TestUsers {
    let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    let mut users = TestUsers::default();
    users.users.insert((ScramHash::Sha256, "user".into()), user(ScramHash::Sha256, "pencil", &salt));
    users
}

#[test]
fn the_example_of_the_rfc_works_on_both_sides() {
    let (answer, pending) = server::first_with_nonce(ScramHash::Sha256, FIRST, &rfc_users(), SERVER_NONCE).unwrap();
    assert_eq!(text(&answer), SERVER_FIRST);
    let Step::Done { answer, user, .. } = pending.finish(FINAL.as_bytes(), &rfc_users(), 0) else { panic!() };
    assert_eq!((text(&answer), &*user), (SERVER_FINAL, "user"));

    let password = crate::security::sasl::Secret("pencil".into());
    let (mut client, first) =
        ScramLogin::with_nonce(ScramHash::Sha256, "user", password, false, "rOprNGfwEbeRWgbNEkqO".into());
    assert_eq!(first, FIRST);
    assert_eq!(text(&client.next(SERVER_FIRST.as_bytes()).unwrap().unwrap()), FINAL);
    assert_eq!(client.next(SERVER_FINAL.as_bytes()), Ok(None));
}

#[test]
fn a_login_that_has_begun_does_not_outlast_its_password() {
    for users in [TestUsers::default(), TestUsers::with("user", "another one")] {
        let (_, pending) = server::first_with_nonce(ScramHash::Sha256, FIRST, &rfc_users(), SERVER_NONCE).unwrap();
        let step = pending.finish(FINAL.as_bytes(), &users, 0);
        assert!(matches!(&step, Step::Failed { why, .. } if why.contains("during the login")), "{step:?}");
    }
}

#[test]
fn a_message_of_an_old_login_is_worth_nothing() {
    let finish = |message: &str, nonce: &str| {
        let (_, pending) = server::first_with_nonce(ScramHash::Sha256, FIRST, &rfc_users(), nonce).unwrap();
        match pending.finish(message.as_bytes(), &rfc_users(), 0) {
            Step::Failed { why, .. } => why,
            other => panic!("{other:?}"),
        }
    };
    // CVE-2024-56128. The second nonce ends like the first.
    assert!(finish(FINAL, "another").contains("another login"));
    assert!(finish(FINAL, "k0").contains("another login"));
    assert!(finish(&FINAL.replace("r=rOpr", "r=xrOpr"), SERVER_NONCE).contains("another login"));
    // As from an old librdkafka, but with the server's part of another login.
    let doubled = FINAL.replace("r=rOpr", "r=rOprNGfwEbeRWgbNEkqOrOpr");
    assert!(finish(&doubled, "another").contains("another login"));
    assert!(finish(&doubled, SERVER_NONCE).contains("wrong password"));
    // `y,,`: the client believes that the server cannot bind channels.
    assert!(finish(&FINAL.replace("biws", "eSws"), SERVER_NONCE).contains("another header"));
    assert!(finish(&FINAL.replace("dHzb", "AAAA"), SERVER_NONCE).contains("wrong password"));
    assert!(finish("c=biws,r=x,p=", SERVER_NONCE).contains("another login"));
}

#[test]
fn a_stranger_cannot_tell_who_exists() {
    let users = rfc_users();
    let salt = |name: &str, hash| {
        let (answer, _) = server::first(hash, format!("n,,n={name},r=abc").as_bytes(), &users).unwrap();
        let first = server_first(&answer).unwrap();
        assert_eq!(first.iterations, 4096);
        text(&first.salt).to_owned()
    };
    let bob = salt("bob", ScramHash::Sha256);
    assert_eq!(bob, salt("bob", ScramHash::Sha256));
    assert_ne!(bob, salt("bobby", ScramHash::Sha256));
    assert_ne!(bob, salt("bob", ScramHash::Sha512));
    let (as_token, _) = server::first(ScramHash::Sha256, b"n,,n=bob,r=abc,tokenauth=true", &users).unwrap();
    assert_ne!(bob, text(&server_first(&as_token).unwrap().salt));
    let own = new_salt();
    for salt in [bob.as_bytes(), &own] {
        assert!((20..=26).contains(&salt.len()) && salt.iter().all(u8::is_ascii_alphanumeric), "{salt:?}");
    }
}

#[test]
fn a_delegation_token_logs_its_owner_in_until_it_expires() {
    let mut users = TestUsers::default();
    let token =
        ScramUser { owner: Some("alice".into()), expires_at_ms: Some(100), ..user(ScramHash::Sha512, "hmac", b"s") };
    users.tokens.insert((ScramHash::Sha512, "id".into()), token);
    let login = |is_token, now_ms| {
        let password = crate::security::sasl::Secret("hmac".into());
        let (mut client, first) = ScramLogin::start(ScramHash::Sha512, "id", password, is_token);
        let (answer, pending) = server::first(ScramHash::Sha512, &first, &users).unwrap();
        pending.finish(&client.next(&answer).unwrap().unwrap(), &users, now_ms)
    };
    let Step::Done { user, is_token, expires_at_ms, .. } = login(true, 99) else { panic!() };
    assert_eq!((&*user, is_token, expires_at_ms), ("alice", true, Some(100)));
    let why = |step| match step {
        Step::Failed { why, .. } => why,
        other => panic!("{other:?}"),
    };
    assert!(why(login(true, 100)).contains("has expired"));
    // A token is no user.
    assert!(why(login(false, 0)).contains("there is no user \"id\""));
}

#[test]
fn names_with_commas_and_equals_signs_are_escaped() {
    for name in ["a,b=c", "=2C", "=", ",", "a=3Db", "müller"] {
        let message = format!("n,,n={},r=x", escape(name));
        assert_eq!(client_first(message.as_bytes()).unwrap().user, name);
    }
    for name in ["a=b", "a=2c", "a=", "a=2", "a=2\u{e9}", ""] {
        assert_eq!(client_first(format!("n,,n={name},r=x").as_bytes()), None, "{name}");
    }
}

#[test]
fn malformed_messages_are_refused() {
    for message in [
        "",
        "n,,",
        "n,,n=a",
        "n,,n=a,r=",
        "n,,r=x,n=a",
        "y,,n=a,r=x",
        "p=tls-unique,,n=a,r=x",
        "n,b=c,n=a,r=x",
        "n,,m=x,n=a,r=x",
        "n,,n=a,r=x,m=y",
        "n,,n=a,r=x,",
        "n,,n=a,r=x,9=y",
        "n,,n=a,r=x y",
        "n,,n=a\0,r=x",
    ] {
        assert_eq!(client_first(message.as_bytes()), None, "{message}");
    }
    assert!(client_first(b"n,a=a,n=a,r=x,tokenauth=true,other=y").unwrap().is_token);
    assert!(!client_first(b"n,,n=a,r=x,tokenauth=false").unwrap().is_token);
    let other = server::first(ScramHash::Sha256, b"n,a=admin,n=user,r=x", &rfc_users());
    assert!(other.err().unwrap().contains("act as another user"));
}

#[test]
fn a_client_distrusts_its_server() {
    let start = || {
        let password = crate::security::sasl::Secret("pencil".into());
        ScramLogin::with_nonce(ScramHash::Sha256, "user", password, false, "rOprNGfwEbeRWgbNEkqO".into()).0
    };
    for (from, to, why) in [
        ("i=4096", "i=4095", "SCRAM iterations"),
        ("i=4096", "i=2000000000", "SCRAM iterations"),
        ("i=4096", "i=+4096", "malformed"),
        ("r=rOpr", "r=xOpr", "another login"),
        (SERVER_NONCE, "", "another login"),
    ] {
        let error = start().next(SERVER_FIRST.replace(from, to).as_bytes()).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
    for (answer, why) in [("v=AAAA", "false server"), ("e=other-error", "refused"), ("", "malformed")] {
        let mut client = start();
        client.next(SERVER_FIRST.as_bytes()).unwrap();
        assert!(client.next(answer.as_bytes()).unwrap_err().to_string().contains(why));
        assert!(client.next(SERVER_FINAL.as_bytes()).is_err());
    }
}

#[test]
fn no_bytes_make_the_parsers_fail() {
    let seeds = [text(FIRST), SERVER_FIRST, FINAL, SERVER_FINAL, "n,a=x,n=a=2Cb,r=x,tokenauth=true"];
    let bytes = prop_oneof![
        proptest::collection::vec(any::<u8>(), 0..200),
        // A real message with some other bytes in it.
        (0..seeds.len(), proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4)).prop_map(
            move |(seed, changes)| {
                let mut message = seeds[seed].as_bytes().to_vec();
                for (at, byte) in changes {
                    let at = at.index(message.len());
                    message[at] = byte;
                }
                message
            }
        ),
    ];
    runner(4000)
        .run(&bytes, |message| {
            if let Some(first) = client_first(&message) {
                prop_assert_eq!([first.header, first.bare].concat().into_bytes(), message.clone());
                prop_assert!(!first.user.is_empty() && !first.nonce.is_empty());
            }
            server_first(&message);
            client_final(&message);
            server_final(&message);
            Ok(())
        })
        .unwrap();
}

#[test]
fn every_name_survives_the_way_to_the_server() {
    runner(500)
        .run(&"[^\0]{1,20}", |name| {
            let message = format!("n,,n={},r=x", escape(&name));
            prop_assert_eq!(client_first(message.as_bytes()).map(|first| first.user), Some(name));
            Ok(())
        })
        .unwrap();
}

#[test]
fn the_decoy_needs_a_secret() {
    struct Other;
    impl Users for Other {
        fn scram(&self, _: ScramHash, _: &str) -> Option<ScramUser> {
            None
        }
        fn token(&self, _: ScramHash, _: &str) -> Option<ScramUser> {
            None
        }
        fn decoy_secret(&self) -> Vec<u8> {
            vec![1]
        }
    }
    let salt = |users: &dyn Users| {
        let (answer, _) = server::first(ScramHash::Sha256, b"n,,n=bob,r=abc", users).unwrap();
        server_first(&answer).unwrap().salt
    };
    assert_ne!(salt(&Other), salt(&TestUsers::default()));
}

/// What client libraries sent with the password `alice-secret`, the salt `salt` and the server's nonce `SERVER`.
const CLIENTS: &str = include_str!("fixtures/clients.txt");

#[test]
fn messages_of_real_clients_log_in() {
    for line in CLIENTS.lines() {
        let [client, mechanism, first, last] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let hash = ScramHash::ALL.into_iter().find(|hash| hash.mechanism().name() == mechanism).unwrap();
        let message = client_first(first.as_bytes()).unwrap();
        let mut users = TestUsers::default();
        let list = if message.is_token { &mut users.tokens } else { &mut users.users };
        list.insert((hash, message.user.clone()), user(hash, "alice-secret", b"salt"));
        let (_, pending) = server::first_with_nonce(hash, first.as_bytes(), &users, "SERVER").unwrap();
        let step = pending.finish(last.as_bytes(), &users, 0);
        assert!(matches!(&step, Step::Done { user, .. } if **user == *message.user), "{client}: {step:?}");
    }
}
