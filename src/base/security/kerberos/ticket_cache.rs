//! Ticket caches: files in which `kinit` leaves what it got.

use super::encryption::{Encryption, Key};
use super::keytab::Reader;
use super::principal::Principal;
use super::tickets::Grant;
use std::fs;
use std::path::Path;

/// Formats that MIT's and Heimdal's programs write.
const VERSIONS: [[u8; 2]; 2] = [[5, 4], [5, 3]];

/// The path of the cache that `kinit` uses. Some systems keep tickets elsewhere than in files.
pub fn path(option: Option<&str>, configured: Option<&str>) -> Result<String, String> {
    let variable = std::env::var("KRB5CCNAME").ok();
    let uid = rustix::process::getuid().as_raw();
    let named = option.or(variable.as_deref()).or(configured).map(|name| name.replace("%{uid}", &uid.to_string()));
    let named = named.unwrap_or_else(|| format!("/tmp/krb5cc_{uid}"));
    match named.split_once(':') {
        Some(("FILE", path)) => Ok(path.to_owned()),
        Some((kind, _)) if !kind.contains('/') => Err(format!(
            "the tickets are in {named}, and Ottla reads only files. Run `export KRB5CCNAME=FILE:/tmp/tickets`, and then `kinit`"
        )),
        _ => Ok(named),
    }
}

/// The first ticket, with which its owner gets others.
pub fn first_ticket(path: &str) -> Result<Grant, String> {
    let bytes = fs::read(Path::new(path))
        .map_err(|error| format!("there is no ticket: cannot read {path}: {error}. Run `kinit`"))?;
    let mut file = Reader(&bytes);
    let found = read(&mut file).ok_or_else(|| format!("the ticket cache {path} is damaged. Run `kinit`"))?;
    found.ok_or_else(|| format!("{path} has no ticket that Ottla can use. Run `kinit`"))
}

fn read(file: &mut Reader<'_>) -> Option<Option<Grant>> {
    let version = file.chunk::<2>()?;
    let place = VERSIONS.iter().position(|known| known == version)?;
    if place == 0 {
        let header = file.u16()?;
        file.take(header.into())?;
    }
    let owner = principal(file)?;
    let first = ["krbtgt", owner.realm.as_str()];
    while !file.0.is_empty() {
        let client = principal(file)?;
        let server = principal(file)?;
        let encryption = i64::from(file.u16()?);
        if place == 1 {
            file.u16()?;
        }
        let key = data(file)?;
        let [_signed_at, _starts_at, ends_at, _renewable_until] = [file.u32()?, file.u32()?, file.u32()?, file.u32()?];
        let _is_second_and_flags = file.take(5)?;
        // Addresses, and authorization data.
        for _ in 0..2 {
            for _ in 0..file.u32()? {
                file.u16()?;
                data(file)?;
            }
        }
        let ticket = data(file)?.to_vec();
        let _second_ticket = data(file)?;
        let key = Encryption::from_id(encryption).and_then(|kind| Key::new(kind, key));
        if client == owner
            && server.parts == first
            && let Some(key) = key
        {
            return Some(Some(Grant { client, ticket, key, ends_at: ends_at.into() }));
        }
    }
    Some(None)
}

fn data<'a>(file: &mut Reader<'a>) -> Option<&'a [u8]> {
    let length = file.u32()?;
    file.take(usize::try_from(length).ok()?)
}

fn principal(file: &mut Reader<'_>) -> Option<Principal> {
    let _name_type = file.u32()?;
    let count = file.u32()?;
    let text = |file: &mut Reader<'_>| String::from_utf8(data(file)?.to_vec()).ok();
    let realm = text(file)?;
    let parts = (0..count).map(|_| text(file)).collect::<Option<_>>()?;
    Some(Principal { parts, realm })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::fuzz;

    fn sized(bytes: &[u8]) -> Vec<u8> {
        [&(bytes.len() as u32).to_be_bytes()[..], bytes].concat()
    }

    #[test]
    fn a_damaged_cache_is_an_error_or_a_cache() {
        let alice = [vec![0, 0, 0, 1, 0, 0, 0, 1], sized(b"X"), sized(b"alice")].concat();
        let kdc = [vec![0, 0, 0, 2, 0, 0, 0, 2], sized(b"X"), sized(b"krbtgt"), sized(b"X")].concat();
        let key = [vec![0, 18], sized(&[1; 32])].concat();
        let times_flags_and_lists = vec![0; 16 + 5 + 8];
        let entry = [alice.clone(), kdc, key, times_flags_and_lists, sized(b"ticket"), sized(b"")].concat();
        let whole = [vec![5, 4, 0, 0], alice, entry].concat();
        assert_eq!(read(&mut Reader(&whole)).unwrap().unwrap().ticket, b"ticket");

        let check = |bytes: Vec<u8>| {
            let grant = read(&mut Reader(&bytes)).flatten();
            assert!(grant.is_none_or(|grant| grant.ticket.len() < bytes.len()));
            Ok(())
        };
        fuzz::runner(2000).run(&fuzz::damaged(whole), check).unwrap();
    }
}
