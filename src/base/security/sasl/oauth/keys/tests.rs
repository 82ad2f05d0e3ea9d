use super::*;
use crate::security::fuzz;
use crate::security::sasl::oauth::tests::Provider;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

const FIXTURES: &str = include_str!("../fixtures/tokens.json");

fn keys(url: &str) -> Keys {
    let rules = KeyRules { refresh_ms: 3_600_000, retry_backoff_ms: 100, retry_backoff_max_ms: 10_000 };
    Keys::new(url, rules, || Web::new(None, &|_| None)).unwrap()
}

fn keys_in(file: &tempfile::NamedTempFile, set: &Value) -> Keys {
    std::fs::write(file.path(), set.to_string()).unwrap();
    keys(&format!("file:{}", file.path().display()))
}

fn takes(keys: &Keys, token: &str) -> bool {
    keys.check(&Token::read(token).unwrap()).is_ok()
}

/// Writes each number of the keys in another way.
fn rewritten(mut set: Value, write: fn(Vec<u8>) -> String) -> Value {
    for key in set["keys"].as_array_mut().unwrap().iter_mut().filter(|key| key["kty"] != "OKP") {
        for name in ["n", "e", "x", "y"] {
            if let Some(number) = key[name].as_str() {
                key[name] = write(BASE64.decode(number).unwrap()).into();
            }
        }
    }
    set
}

#[test]
fn numbers_are_read_as_providers_write_them() {
    let fixtures: Value = serde_json::from_str(FIXTURES).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let ways: [fn(Vec<u8>) -> String; 3] = [
        |number| BASE64.encode([vec![0], number].concat()),
        |number| STANDARD.encode(number),
        |number| format!("{}\r\n", STANDARD.encode(number)),
    ];
    for write in ways {
        let keys = keys_in(&file, &rewritten(fixtures.clone(), write));
        for (name, token) in fixtures["tokens"].as_object().unwrap() {
            let is_good = !["foreign", "HS256", "none"].contains(&name.as_str());
            assert_eq!(takes(&keys, token.as_str().unwrap()), is_good, "{name}");
        }
    }

    let begins_with_zero = |provider: &Provider| bytes(provider.keys("1")["keys"][0]["x"].as_str()).unwrap()[0] == 0;
    let provider = std::iter::repeat_with(Provider::new).find(begins_with_zero).unwrap();
    let short = |number: Vec<u8>| BASE64.encode(number.strip_prefix(&[0]).unwrap_or(&number));
    assert!(takes(&keys_in(&file, &rewritten(provider.keys("1"), short)), &provider.token(&json!({}))));
    let long = |number| BASE64.encode([vec![1], number].concat());
    assert!(!takes(&keys_in(&file, &rewritten(provider.keys("1"), long)), &provider.token(&json!({}))));
}

#[tokio::test]
async fn a_key_that_was_removed_opens_nothing_even_if_it_was_the_last() {
    let (provider, file) = (Provider::new(), tempfile::NamedTempFile::new().unwrap());
    let token = provider.token(&json!({}));
    for left in [Provider::new().keys("2"), Provider::new().keys("1"), json!({"keys": []}), json!({"keys": [{}]})] {
        let keys = keys_in(&file, &provider.keys("1"));
        std::fs::write(file.path(), "{\"keys\": [").unwrap();
        assert!(keys.refresh().await.is_err() && takes(&keys, &token));
        std::fs::write(file.path(), left.to_string()).unwrap();
        assert!(keys.refresh().await.is_ok() && !takes(&keys, &token), "{left}");
    }
}

#[tokio::test]
async fn keys_are_found_behind_redirects() {
    let provider = Provider::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let base = format!("http://{}", listener.local_addr().unwrap());
    let (set, absolute) = (provider.keys("1").to_string(), format!("{base}/b/c"));
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            let (status, location) = match String::from_utf8(request).unwrap().split(' ').nth(1).unwrap() {
                "/a" => (301, absolute.as_str()),
                "/b/c" => (307, "keys"),
                "/b/keys" => (200, ""),
                _ => (302, "/circle"),
            };
            let head = format!("HTTP/1.1 {status} x\r\nlocation: {location}\r\ncontent-length: {}\r\n\r\n", set.len());
            let _ = stream.write_all(format!("{head}{set}").as_bytes()).await;
        }
    });
    let found = keys(&format!("{base}/a"));
    found.refresh().await.unwrap();
    assert!(takes(&found, &provider.token(&json!({}))));
    assert!(keys(&format!("{base}/circle")).refresh().await.unwrap_err().ends_with("more than 10 redirects"));
}

#[test]
fn no_redirect_leads_out_of_tls() {
    let to = |location| web::redirected("https://one.test:1/a/b?c", location).ok();
    for (location, url) in [
        ("https://two.test/keys#x", "https://two.test/keys"),
        ("//two.test/keys", "https://two.test/keys"),
        ("/keys?from=http://x", "https://one.test:1/keys?from=http://x"),
        ("?d", "https://one.test:1/a/b?d"),
    ] {
        assert_eq!(to(location).as_deref(), Some(url));
    }
    assert_eq!([to("http://one.test/keys"), to("HTTP://one.test/keys"), to("file:///keys")], [None, None, None]);
    assert!(web::redirected("http://one.test/", "https://one.test/").is_ok());
}

#[test]
fn no_damaged_key_set_accepts_a_wrong_signature() {
    let number = BASE64.encode([0x81; 32]);
    let set = serde_json::json!({ "keys": [
        { "kty": "RSA", "n": number, "e": "AQAB" },
        { "kty": "EC", "crv": "P-256", "x": number, "y": number },
        { "kty": "OKP", "crv": "Ed25519", "x": number },
    ] });

    let check = |set: Vec<u8>| {
        for key in parse(&set).unwrap_or_default() {
            let mut checks = ["RS256", "ES256", "EdDSA"].into_iter().filter_map(check_of);
            assert!(!checks.any(|check| key.has_signed(check, b"message", &[1; 64])));
        }
        Ok(())
    };
    fuzz::runner(1000).run(&fuzz::damaged(set.to_string().into_bytes()), check).unwrap();
}
