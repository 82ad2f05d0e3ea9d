use super::*;
use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevokedCertParams, date_time_ymd};
use std::time::Duration;

fn reload(server: &ServerTls, keys: &Keys, moment: Moment) -> Result<bool, String> {
    keys.read(|keys| server.reload(keys, moment)).map_err(|error| error.to_string())
}

/// A list in PEM.
fn revoking(ca: &TestCa, serials: &[u64]) -> String {
    revoking_for(ca, serials, Duration::from_secs(24 * 3600))
}

fn revoking_for(ca: &TestCa, serials: &[u64], lifetime: Duration) -> String {
    let revoked = |serial: &u64| RevokedCertParams {
        serial_number: (*serial).into(),
        revocation_time: date_time_ymd(2020, 1, 1),
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(1970, 1, 1) + Duration::from_secs(UnixTime::now().as_secs()) + lifetime,
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: serials.iter().map(revoked).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    list.signed_by(&ca.0).unwrap().pem().unwrap()
}

#[tokio::test]
async fn a_revoked_certificate_stays_out_also_with_a_ticket() {
    let ca = TestCa::new("CA");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, revoking(&ca, &[])).unwrap();
    let issue = |name, serial: u64| both(&ca.issue(name, |own| own.serial_number = Some(serial.into())), &ca.trusted());
    let keys = issue("broker", 1)
        .with("ssl.client.auth", "required")
        .with("ottla.ssl.crl.location", file.path().to_str().unwrap())
        .with(crate::config::java_options::ALL, "-Dcom.sun.net.ssl.checkRevocation=true");
    let server = keys.server().unwrap();
    let (alice, bob) = (issue("alice", 200).client().unwrap(), issue("bob", 3).client().unwrap());
    assert!(connect(&server, &alice, "broker").await.0.is_ok());

    std::fs::write(&file, revoking(&ca, &[1, 200])).unwrap();
    assert_eq!(reload(&server, &keys, Moment::Running), Ok(true));
    assert!(connect(&server, &keys.client().unwrap(), "broker").await.1.unwrap_err().ends_with("is revoked"));
    std::fs::write(&file, "").unwrap();
    assert!(reload(&server, &keys, Moment::Running).unwrap_err().contains("has no revocation list"));
    assert_eq!(connect(&server, &alice, "broker").await.0, Err("the other side's certificate is revoked".into()));
    assert!(connect(&server, &bob, "broker").await.0.is_ok());
}

#[tokio::test]
async fn a_ticket_does_not_outlast_the_revocation_list() {
    let ca = TestCa::new("CA");
    let file = tempfile::NamedTempFile::new().unwrap();
    let keys = both(&ca.issue("broker", |_| {}), &ca.trusted())
        .with("ssl.client.auth", "required")
        .with("ottla.ssl.crl.location", file.path().to_str().unwrap());
    let alice = both(&ca.issue("alice", |_| {}), &ca.trusted()).client().unwrap();

    // On a slow machine, a list can expire before the first handshake.
    for lifetime in [2, 8, 30].map(Duration::from_secs) {
        std::fs::write(&file, revoking_for(&ca, &[], lifetime)).unwrap();
        let server = keys.server().unwrap();
        if connect(&server, &alice, "broker").await.0.is_err() {
            continue;
        }

        tokio::time::sleep(lifetime + Duration::from_secs(1)).await;
        let (principal, handshake) = connect(&server, &alice, "broker").await;
        assert_eq!(handshake, Ok(()), "only a ticket gets so far");
        assert!(principal.is_err(), "{principal:?}");
        return;
    }
    panic!("no handshake has succeeded");
}

#[tokio::test]
async fn a_bad_key_store_keeps_no_ca_in_the_truststore() {
    let (old, new) = (TestCa::new("Old"), TestCa::new("New"));
    let client = |ca: &TestCa| both(&ca.issue("alice", |_| {}), &trust_store("ca.pem")).client().unwrap();
    let keys = |store, ca: &TestCa| both(&key_store(store), &ca.trusted()).with("ssl.client.auth", "required");
    for moment in [Moment::Start, Moment::Running] {
        let server = keys("key.jks", &old).server().unwrap();
        assert!(reload(&server, &keys("absent.p12", &new), moment).unwrap_err().contains("absent.p12"));
        assert!(connect(&server, &client(&old), "localhost").await.0.is_err());
        assert!(connect(&server, &client(&new), "localhost").await.0.is_ok());
    }
}

#[tokio::test]
async fn a_truststore_that_is_missing_at_the_start_trusts_nobody_until_it_is_there() {
    let keys = |trust| both(&key_store("key.jks"), &trust_store(trust)).with("ssl.client.auth", "required");
    let (server, client) = (keys("ca.pem").server().unwrap(), keys("ca.pem").client().unwrap());
    for (trust, moment, gets_in) in [
        ("absent.pem", Moment::Running, true),
        ("absent.pem", Moment::Start, false),
        ("absent.pem", Moment::Running, false),
        ("ca.pem", Moment::Running, true),
    ] {
        assert_eq!(reload(&server, &keys(trust), moment).is_ok(), trust == "ca.pem");
        assert_eq!(connect(&server, &client, "localhost").await.0.is_ok(), gets_in, "{trust} {moment:?}");
    }
}

#[tokio::test]
async fn at_the_start_the_certificate_may_have_another_name_than_the_one_it_replaced() {
    let ca = TestCa::new("CA");
    let (server, renamed) = (ca.issue("old", |_| {}).server().unwrap(), ca.issue("new", |_| {}));
    assert!(renamed.read(|keys| server.check(keys)).is_err());
    assert_eq!(reload(&server, &renamed, Moment::Start), Ok(true));
    assert_eq!(connect(&server, &ca.trusted().client().unwrap(), "new").await.1, Ok(()));
}
