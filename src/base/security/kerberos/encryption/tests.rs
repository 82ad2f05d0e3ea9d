use super::*;

fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.chars().filter_map(|c| c.to_digit(16).map(|digit| digit as u8)).collect();
    digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect()
}

/// From RFC 3961, appendix A.1.
#[test]
fn bytes_are_folded_as_the_rfc_does_it() {
    assert_eq!(folded(b"kerberos"), hex("6b65726265726f737b9b5b2b93132b93"));
    assert_eq!(folded(b"\x00\x00\x00\x02\x99").len(), BLOCK);
}

/// From RFC 8009, appendix A: confounder, message, encrypted message.
const WITH_SHA2: &[(Encryption, &str, &[(&str, &str, &str)])] = &[
    (
        Encryption::Aes128Sha256,
        "3705D96080C17728A0E800EAB6E0D23C",
        &[
            (
                "7E5895EAF2672435BAD817F545A37148",
                "",
                "EF85FB890BB8472F4DAB20394DCA781DAD877EDA39D50C870C0D5A0A8E48C718",
            ),
            (
                "7BCA285E2FD4130FB55B1A5C83BC5B24",
                "000102030405",
                "84D7F30754ED987BAB0BF3506BEB09CFB55402CEF7E6877CE99E247E52D16ED4421DFDF8976C",
            ),
            (
                "56AB21713FF62C0A1457200F6FA9948F",
                "000102030405060708090A0B0C0D0E0F",
                "3517D640F50DDC8AD3628722B3569D2AE07493FA8263254080EA65C1008E8FC295FB4852E7D83E1E7C48C37EEBE6B0D3",
            ),
            (
                "A7A4E29A4728CE10664FB64E49AD3FAC",
                "000102030405060708090A0B0C0D0E0F1011121314",
                "720F73B18D9859CD6CCB4346115CD336C70F58EDC0C4437C5573544C31C813BCE1E6D072C186B39A413C2F92CA9B8334A287FFCBFC",
            ),
        ],
    ),
    (
        Encryption::Aes256Sha384,
        "6D404D37FAF79F9DF0D33568D320669800EB4836472EA8A026D16B7182460C52",
        &[
            (
                "F764E9FA15C276478B2C7D0C4E5F58E4",
                "",
                "41F53FA5BFE7026D91FAF9BE959195A058707273A96A40F0A01960621AC612748B9BBFBE7EB4CE3C",
            ),
            (
                "B80D3251C1F6471494256FFE712D0B9A",
                "000102030405",
                "4ED7B37C2BCAC8F74F23C1CF07E62BC7B75FB3F637B9F559C7F664F69EAB7B6092237526EA0D1F61CB20D69D10F2",
            ),
        ],
    ),
];

#[test]
fn sha2_gives_what_the_rfc_says() {
    for (kind, key, examples) in WITH_SHA2 {
        let key = Key::new(*kind, &hex(key)).unwrap();
        for (confounder, message, expected) in *examples {
            let confounder = hex(confounder).try_into().unwrap();
            assert_eq!(key.encrypt_with(confounder, Usage::Ticket, &hex(message)), Some(hex(expected)), "{message}");
            assert_eq!(key.decrypt(Usage::Ticket, &hex(expected)), Ok(hex(message)));
        }
    }
}

/// Encrypted by MIT's library.
#[test]
fn sha1_reads_what_others_write() {
    for (kind, key, usage, message, encrypted) in [
        (
            Encryption::Aes128Sha1,
            "9062430C8CDA3388922E6D6A509F5B7A",
            Usage::Ticket,
            "9 bytesss",
            "68FB9679601F45C78857B2BF820FD6E53ECA8D42FD4B1D7024A09205ABB7CD2EC26C355D2F",
        ),
        (
            Encryption::Aes256Sha1,
            "E5A72BE9B7926C1225BAFEF9C1872E7BA4CDB2B17893D84ABD90ACDD8764D966",
            Usage::FirstTicketAnswer,
            "13 bytes byte",
            "D8F1AAFEEC84587CC3E700A774E56651A6D693E174EC4473B5E6D96F80297A653FB818AD893E719F96",
        ),
    ] {
        let key = Key::new(kind, &hex(key)).unwrap();
        assert_eq!(key.decrypt(usage, &hex(encrypted)), Ok(message.as_bytes().to_vec()), "{kind:?}");
        assert_eq!(key.decrypt(Usage::Answer, &hex(encrypted)), Err(NotDecrypted));
    }
}

#[test]
fn messages_of_every_length_come_back() {
    for kind in Encryption::ALL {
        let key = Key::random(kind).unwrap();
        for length in 0..70 {
            let message: Vec<u8> = (0..length).collect();
            let mut encrypted = key.encrypt(Usage::Ticket, &message).unwrap();
            assert_eq!(key.decrypt(Usage::Ticket, &encrypted).as_ref(), Ok(&message));
            for end in (0..encrypted.len()).step_by(7) {
                assert_eq!(key.decrypt(Usage::Ticket, &encrypted[..end]), Err(NotDecrypted));
            }
            encrypted[usize::from(length) / 2] ^= 1;
            assert_eq!(key.decrypt(Usage::Ticket, &encrypted), Err(NotDecrypted));
        }
    }
}
