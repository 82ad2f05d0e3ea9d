use super::*;
use crate::security::fuzz;

/// A keytab as `ktutil` writes it.
pub fn written(entries: &[(&str, u32, i64, &[u8])]) -> Vec<u8> {
    let text = |text: &str| [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat();
    let mut file = VERSION.to_vec();
    for (principal, version, encryption, key) in entries {
        let principal = Principal::parse(principal, None).unwrap();
        let mut entry = (principal.parts.len() as u16).to_be_bytes().to_vec();
        entry.extend(text(&principal.realm));
        principal.parts.iter().for_each(|part| entry.extend(text(part)));
        entry.extend([0, 0, 0, 1, 0, 0, 0, 0, *version as u8]);
        entry.extend((*encryption as u16).to_be_bytes());
        entry.extend((key.len() as u16).to_be_bytes());
        entry.extend_from_slice(key);
        entry.extend(version.to_be_bytes());
        file.extend((entry.len() as i32).to_be_bytes());
        file.extend(entry);
    }
    file
}

fn keytab(entries: &[(&str, u32, i64, &[u8])]) -> Keytab {
    let entries = super::entries(&written(entries)).unwrap();
    Keytab { path: "kafka.keytab".into(), entries }
}

fn principal(text: &str) -> Principal {
    Principal::parse(text, None).unwrap()
}

#[test]
fn the_newest_and_best_key_is_first() {
    let keytab = keytab(&[
        ("kafka/a@X", 1, 20, &[1; 32]),
        ("kafka/a@X", 300, 17, &[2; 16]),
        ("kafka/a@X", 300, 23, &[3; 16]),
        ("kafka/a@X", 300, 18, &[4; 32]),
        ("kafka/b@X", 300, 18, &[5; 32]),
    ]);
    let found = keytab.of(&principal("kafka/a@X")).unwrap();
    let found: Vec<_> = found.into_iter().map(|entry| (entry.version, entry.encryption)).collect();
    assert_eq!(found, [(300, 18), (300, 17), (300, 23), (1, 20)]);
}

#[test]
fn what_is_missing_is_explained() {
    let keytab = keytab(&[("kafka/a@X", 1, 18, &[1; 32]), ("old@X", 1, 23, &[1; 16])]);
    let error = keytab.of(&principal("kafka/b@X")).unwrap_err();
    assert!(error.contains("has no key for kafka/b@X: it has keys only for kafka/a@X, old@X."), "{error}");
    assert!(keytab.of(&principal("old@X")).unwrap_err().contains("Ottla does not use: arcfour-hmac"));
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("kafka.keytab");
    assert!(Keytab::read(&path).unwrap_err().contains("does not exist"));
    fs::write(&path, "no keytab").unwrap();
    assert!(Keytab::read(&path).unwrap_err().contains("is damaged, or no keytab"));
    fs::write(&path, VERSION).unwrap();
    assert!(Keytab::read(&path).unwrap().of(&principal("a@X")).unwrap_err().contains("it is empty"));
}

#[test]
fn a_cut_file_is_damaged() {
    let whole = written(&[("kafka/a@X", 1, 18, &[1; 32])]);
    for end in 3..whole.len() {
        assert!(entries(&whole[..end]).is_none(), "{end}");
    }
    // A deleted entry, and zeros at the end.
    let mut holes = whole.clone();
    holes.extend((-3_i32).to_be_bytes());
    holes.extend([9; 3]);
    holes.extend(&whole[2..]);
    holes.extend([0; 8]);
    assert_eq!(entries(&holes).unwrap().len(), 2);
}

#[test]
fn a_damaged_keytab_is_an_error_or_a_keytab() {
    let whole = written(&[("kafka/a@X", 1, 18, &[1; 32]), ("b@X", 300, 17, &[2; 16])]);
    let check = |bytes: Vec<u8>| {
        if let Some(entries) = entries(&bytes) {
            let _ = Keytab { path: "kafka.keytab".into(), entries }.of(&principal("kafka/a@X"));
        }
        Ok(())
    };
    fuzz::runner(2000).run(&fuzz::damaged(whole), check).unwrap();
}
