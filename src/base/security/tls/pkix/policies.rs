//! Certificate policies (RFC 5280, section 6.1). Ottla asks for no policy itself, but a CA can demand that a path has one.

use super::facts::Facts;
use crate::security::tls::der;
use std::collections::BTreeSet;

const ANY_POLICY: &[u8] = &[0x55, 0x1d, 32, 0];

/// What one certificate says about policies. The numbers count the certificates below it that are still free.
#[derive(Debug, Default)]
pub struct Policies {
    own: Vec<Vec<u8>>,
    /// Whether the extension is critical and has a text that somebody would have to read.
    has_critical_qualifier: bool,
    /// From the issuer's policy to the subject's.
    mappings: Vec<(Vec<u8>, Vec<u8>)>,
    requires_policy_after: Option<usize>,
    inhibits_mapping_after: Option<usize>,
    pub inhibits_any_after: Option<usize>,
}

impl Policies {
    pub fn take_own(&mut self, value: &[u8], is_critical: bool) -> Option<()> {
        for policy in der::sequence(value)? {
            let fields = policy.items()?;
            let id = fields.first()?.object_id()?;
            self.has_critical_qualifier |= is_critical && fields.len() > 1 && id != ANY_POLICY;
            self.own.push(id.to_vec());
        }
        Some(())
    }

    pub fn take_mappings(&mut self, value: &[u8]) -> Option<()> {
        for mapping in der::sequence(value)? {
            let [from, to] = mapping.items()?[..] else { return None };
            self.mappings.push((from.object_id()?.to_vec(), to.object_id()?.to_vec()));
        }
        Some(())
    }

    pub fn take_constraints(&mut self, value: &[u8]) -> Option<()> {
        for field in der::sequence(value)? {
            match field.tag & 0x1f {
                0 => self.requires_policy_after = Some(field.count()?),
                1 => self.inhibits_mapping_after = Some(field.count()?),
                _ => return None,
            }
        }
        Some(())
    }

    /// The policies that the next certificate may have, if this one has the `valid` ones.
    fn mapped<'a>(&'a self, valid: &BTreeSet<&'a [u8]>, may_map: bool) -> BTreeSet<&'a [u8]> {
        let is_mapped = |policy: &[u8]| self.mappings.iter().any(|(from, _)| from == policy);
        let applies = |from: &[u8]| may_map && (valid.contains(from) || valid.contains(ANY_POLICY));
        let new = self.mappings.iter().filter(|(from, _)| applies(from)).map(|(_, to)| to.as_slice());
        valid.iter().copied().filter(|policy| !is_mapped(policy)).chain(new).collect()
    }
}

/// The error continues a sentence that begins with the first certificate of the path.
pub fn check(path: &[&Facts]) -> Result<(), String> {
    // The RFC keeps a tree. Its lowest level is enough if every policy will do.
    let mut expected = BTreeSet::from([ANY_POLICY]);
    let [mut until_required, mut until_no_mapping, mut until_no_any] = [path.len() + 1; 3];
    for (at, certificate) in path.iter().enumerate().rev() {
        let (policies, subject, is_ca) = (&certificate.policies, &certificate.shown_subject, at > 0);
        if policies.has_critical_qualifier && !expected.is_empty() {
            return Err(format!(
                "is refused, as in Java: the policies of {subject:?} are critical and have a qualifier"
            ));
        }
        let own = || policies.own.iter().map(Vec::as_slice);
        let fits =
            |policy: &&[u8]| *policy != ANY_POLICY && (expected.contains(policy) || expected.contains(ANY_POLICY));
        let mut valid: BTreeSet<&[u8]> = own().filter(fits).collect();
        if own().any(|policy| policy == ANY_POLICY) && (until_no_any > 0 || (is_ca && certificate.is_self_issued())) {
            valid.extend(&expected);
        }
        let maps_any = policies.mappings.iter().any(|(from, to)| from == ANY_POLICY || to == ANY_POLICY);
        if is_ca && maps_any && !valid.is_empty() {
            return Err(format!("depends on the CA {subject:?}, whose policy mappings have anyPolicy"));
        }
        expected = if is_ca { policies.mapped(&valid, until_no_mapping > 0) } else { valid };
        let step = usize::from(!certificate.is_self_issued());
        let next = |left: usize, limit: Option<usize>| left.saturating_sub(step).min(limit.unwrap_or(usize::MAX));
        until_required = next(until_required, policies.requires_policy_after);
        until_no_mapping = next(until_no_mapping, policies.inhibits_mapping_after);
        until_no_any = next(until_no_any, policies.inhibits_any_after);
    }
    if until_required == 0 && expected.is_empty() {
        return Err("has no policy in common with its CAs, which demand one (requireExplicitPolicy)".into());
    }
    Ok(())
}
