//! `fixtures/make.py` has made the chains, and has let Java judge them.

use super::*;
use crate::security::fuzz;
use crate::security::tls::explain::in_words;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;
use std::sync::LazyLock;
use std::time::Duration;

static BLOBS: LazyLock<Vec<Vec<u8>>> =
    LazyLock::new(|| include_str!("fixtures/blobs.txt").lines().map(|line| STANDARD.decode(line).unwrap()).collect());

#[derive(Clone)]
struct Case {
    name: &'static str,
    trusted: Vec<CertificateDer<'static>>,
    chain: Vec<CertificateDer<'static>>,
    lists: Vec<u8>,
    why: &'static str,
    /// From a client, and from a server.
    java_takes: [bool; 2],
}

fn cases() -> impl Iterator<Item = Case> {
    include_str!("fixtures/cases.txt").lines().map(|line| {
        let fields: Vec<_> = line.split('\t').collect();
        let blobs =
            |at: usize| fields[at].split_whitespace().map(|number| BLOBS[number.parse::<usize>().unwrap()].clone());
        Case {
            name: fields[0],
            trusted: blobs(1).map(Into::into).collect(),
            chain: blobs(2).map(Into::into).collect(),
            lists: blobs(3).flatten().collect(),
            why: fields[4],
            java_takes: [fields[5] == "takes", fields[6] == "takes"],
        }
    })
}

fn case(name: &str) -> Case {
    cases().find(|case| case.name == name).unwrap()
}

impl Case {
    fn verify(&self, purpose: Purpose) -> Result<(), String> {
        let lists = (!self.lists.is_empty()).then(|| RevocationLists::read(&self.lists)).transpose()?;
        let in_2065 = UnixTime::since_unix_epoch(Duration::from_secs(3_000_000_000));
        let verified = Anchors::new(&self.trusted, lists).verify(&self.chain[0], &self.chain[1..], in_2065, purpose);
        verified.map_err(|error| in_words(&error))
    }
}

/// Ottla refuses the cases that begin with "stricter", and takes those with "newer", as Java 25 does.
#[test]
fn chains_fare_as_in_java() {
    let mut differences = Vec::new();
    for case in cases() {
        for (purpose, java_takes) in [Purpose::Client, Purpose::Server].into_iter().zip(case.java_takes) {
            let differs = case.name.starts_with("stricter: ") || case.name.starts_with("newer: ");
            match (case.verify(purpose), java_takes != differs) {
                (Ok(()), true) => {}
                (Err(why), false) if !case.why.is_empty() && why.contains(case.why) => {}
                (got, _) => differences.push(format!("{} ({purpose:?}): {got:?}", case.name)),
            }
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
fn no_changed_byte_gets_past_a_pss_signature() {
    let good = case("signed by rsa -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max");
    let key = Facts::read(&good.trusted[0]).unwrap().key;
    assert_eq!(signature::is_signed_by(&good.chain[0], &key), Ok(true));
    for at in (0..good.chain[0].len()).step_by(3) {
        let mut der = good.chain[0].to_vec();
        der[at] ^= 1;
        let bad = Case { chain: vec![der.into()], ..good.clone() };
        assert!(bad.verify(Purpose::Client).is_err(), "byte {at}");
    }
}

#[test]
fn certificates_that_sign_each_other_end_the_search() {
    let mut chain = case("root of the same name");
    let twin = case("new key of the root").chain[1].clone();
    chain.trusted = case("another root").trusted;
    chain.chain.extend([twin, case("usual").trusted[0].clone()].iter().cycle().take(1000).cloned());
    assert!(chain.verify(Purpose::Client).is_err());
}

#[test]
fn a_file_without_a_whole_list_is_no_empty_list() {
    let lists = case("revoked leaf").lists;
    for bytes in [&[][..], b"text", &lists[..lists.len() - 1], &case("usual").chain[0]] {
        assert!(RevocationLists::read(bytes).is_err(), "{bytes:?}");
    }
}

proptest! {
    #![proptest_config(fuzz::config(2000))]

    #[test]
    fn a_damaged_certificate_or_list_is_an_error_or_works(
        blob in (0..BLOBS.len()).prop_flat_map(|which| fuzz::damaged(BLOBS[which].clone())),
    ) {
        let _ = RevocationLists::read(&blob);
        if let Ok(facts) = Facts::read(&blob) {
            let _ = constraints::check(&[&facts, &facts], &facts);
            let _ = policies::check(&[&facts, &facts]);
            let _ = signature::is_signed_by(&blob, &facts.key);
        }
    }
}
