use super::*;
use crate::security::fuzz;

fn principal(text: &str) -> Principal {
    Principal::parse(text, None).unwrap()
}

#[test]
fn a_ticket_for_another_service_is_refused() {
    let key = Key::random(Encryption::Aes256Sha1).unwrap();
    let (client, service) = (principal("alice@EXAMPLE.COM"), principal("kafka/broker@EXAMPLE.COM"));
    let part = der::fields(&[
        (0, key_to_der(&Key::random(Encryption::Aes128Sha1).unwrap())),
        (2, der::integer(7)),
        (7, der::time(1_766_590_000)),
        (9, der::text(&service.realm)),
        (10, service.to_der()),
    ]);
    let sealed = encrypted_to_der(&key, Usage::TicketAnswer, &der::element(application(26), &part)).unwrap();
    let ticket = der::element(application(1), b"ticket");
    let answer = der::element(application(13), &der::fields(&[(5, ticket.clone()), (6, sealed)]));
    let read = |nonce| read_answer(&answer, 13, &key, Usage::TicketAnswer, nonce, &client);
    assert!(read(8).is_none(), "this answer belongs to another request");
    let grant = read(7).unwrap().only_for(&service).ok().unwrap();
    assert_eq!((grant.ticket, grant.ends_at), (ticket, 1_766_590_000));
    for other in ["kafka/broker@OTHER.ORG", "kafka/other@EXAMPLE.COM"] {
        let TicketError::Refused(why) = read(7).unwrap().only_for(&principal(other)).err().unwrap() else { panic!() };
        assert_eq!(why, format!("the KDC gave a ticket for kafka/broker@EXAMPLE.COM and not for {other}"));
    }
}

#[test]
fn old_keys_of_a_keytab_are_not_shown_to_the_kdc() {
    let entry = |version, encryption: Encryption| Entry {
        principal: principal("alice@EXAMPLE.COM"),
        version,
        encryption: encryption.id(),
        key: Key::random(encryption),
    };
    let old = entry(1, Encryption::Aes256Sha1);
    let [new, better] = [Encryption::Aes256Sha384, Encryption::Aes128Sha1].map(|kind| entry(2, kind));
    let unknown = Entry { key: None, ..entry(3, Encryption::Aes256Sha1) };
    assert_eq!(newest_key(&[&unknown, &new, &old]), new.key.as_ref());
    assert_eq!(newest_key(&[&new, &better, &old]), better.key.as_ref());
    assert_eq!(newest_key(&[&unknown]), None);
}

/// Also inside the encryption, where a checksum would hide the damage from the parser.
#[test]
fn a_damaged_answer_of_the_kdc_is_an_error_or_a_ticket() {
    let key = Key::new(Encryption::Aes256Sha1, &[1; 32]).unwrap();
    let name = principal("kafka/broker@EXAMPLE.COM");
    let fields = [
        (0, key_to_der(&key)),
        (2, der::integer(7)),
        (7, der::time(1_766_590_000)),
        (9, der::text(&name.realm)),
        (10, name.to_der()),
    ];
    let part = der::element(application(26), &der::fields(&fields));
    let answer_with = |part: &[u8]| {
        let sealed = encrypted_to_der(&key, Usage::TicketAnswer, part).unwrap();
        der::element(application(13), &der::fields(&[(5, der::element(application(1), b"ticket")), (6, sealed)]))
    };
    let is_read = |answer: &[u8]| read_answer(answer, 13, &key, Usage::TicketAnswer, 7, &name).is_some();
    assert!(is_read(&answer_with(&part)));

    let check = |(answer, part): (Vec<u8>, Vec<u8>)| {
        is_read(&answer);
        is_read(&answer_with(&part));
        Ok(())
    };
    fuzz::runner(500).run(&(fuzz::damaged(answer_with(&part)), fuzz::damaged(part)), check).unwrap();
}
