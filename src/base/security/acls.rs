//! All ACLs of the cluster, ordered so that a decision looks only at those that can matter: those of the resource, the caller and its address.

use imbl::{HashMap, OrdSet};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use super::acl::{ANY, Acl, Operation, PatternType, Permission, ResourceType};
use super::principal::{Principal, USER};

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Acls {
    all: OrdSet<Acl>,
    /// The place is the type's.
    types: [OfType; ResourceType::ALL.len()],
}

/// The ACLs of one type of resources, by the name in the ACL.
#[derive(Clone, Debug, Default)]
pub(super) struct OfType {
    pub(super) literal: HashMap<Arc<str>, Arc<OfName>>,
    /// A map that is faster to search than imbl's. Its price is a copy for each change.
    pub(super) prefixed: Arc<BTreeMap<Arc<str>, Arc<OfName>>>,
}

/// The ACLs with the same name and type of pattern.
#[derive(Clone, Debug, Default)]
pub(super) struct OfName {
    count: usize,
    everybody: OfPrincipal,
    principals: HashMap<Principal, OfPrincipal>,
}

#[derive(Clone, Debug, Default)]
struct OfPrincipal {
    everywhere: Entries,
    hosts: HashMap<IpAddr, Entries>,
}

/// An operation is there twice if two ACLs write the same address differently.
type Entries = SmallVec<[(Operation, Permission); 4]>;

/// Where ACLs apply: `None` is everywhere. An address may be written in several ways, so texts are not compared.
fn parsed(host: &str) -> Result<Option<IpAddr>, std::net::AddrParseError> {
    if host == ANY { Ok(None) } else { host.parse().map(|address: IpAddr| Some(address.to_canonical())) }
}

impl Acls {
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.all.iter()
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn contains(&self, acl: &Acl) -> bool {
        self.all.contains(acl)
    }

    /// Whether the ACL is new.
    pub fn insert(&mut self, acl: Acl) -> bool {
        if self.all.contains(&acl) {
            return false;
        }
        let of_type = &mut self.types[acl.resource_type as usize];
        let of_name = match acl.pattern_type {
            PatternType::Literal => of_type.literal.entry(acl.resource.clone()).or_default(),
            PatternType::Prefixed => Arc::make_mut(&mut of_type.prefixed).entry(acl.resource.clone()).or_default(),
        };
        Arc::make_mut(of_name).insert(&acl);
        self.all.insert(acl);
        true
    }

    /// Whether the ACL was there.
    pub fn remove(&mut self, acl: &Acl) -> bool {
        if self.all.remove(acl).is_none() {
            return false;
        }
        let of_type = &mut self.types[acl.resource_type as usize];
        let of_name = match acl.pattern_type {
            PatternType::Literal => of_type.literal.get_mut(&acl.resource),
            PatternType::Prefixed => Arc::make_mut(&mut of_type.prefixed).get_mut(&acl.resource),
        };
        let is_last = of_name.is_some_and(|of_name| {
            let of_name = Arc::make_mut(of_name);
            of_name.remove(acl);
            of_name.count == 0
        });
        match acl.pattern_type {
            PatternType::Literal if is_last => of_type.literal.remove(&acl.resource),
            PatternType::Prefixed if is_last => Arc::make_mut(&mut of_type.prefixed).remove(&acl.resource),
            _ => None,
        };
        true
    }

    pub(super) fn of(&self, resource_type: ResourceType) -> &OfType {
        &self.types[resource_type as usize]
    }
}

impl FromIterator<Acl> for Acls {
    fn from_iter<T: IntoIterator<Item = Acl>>(acls: T) -> Self {
        let mut all = Self::default();
        for acl in acls {
            all.insert(acl);
        }
        all
    }
}

impl PartialEq for Acls {
    fn eq(&self, other: &Self) -> bool {
        self.all == other.all
    }
}

impl OfType {
    /// All ACLs that are about the resource with this name, with the name and the type of pattern in them.
    pub(super) fn covering<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (PatternType, &'a str, &'a OfName)> {
        let names = [Some(name), (name != ANY).then_some(ANY)].into_iter().flatten();
        let literal = names.filter_map(|name| Some((PatternType::Literal, name, &**self.literal.get(name)?)));
        literal.chain(self.prefixes(name).map(|(prefix, of_name)| (PatternType::Prefixed, prefix, of_name)))
    }

    /// The ACLs whose prefix the name has, the longest prefix first.
    pub(super) fn prefixes<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, &'a OfName)> {
        // Every prefix that is still to come is a prefix of this.
        let mut left = (!self.prefixed.is_empty()).then_some(name);
        std::iter::from_fn(move || {
            while let Some(longest) = left {
                let up_to = (Bound::Unbounded, Bound::Included(longest));
                let (prefix, of_name) = self.prefixed.range::<str, _>(up_to).next_back()?;
                let same = longest.bytes().zip(prefix.bytes()).take_while(|(one, other)| one == other).count();
                if same == prefix.len() {
                    left = before(longest, same.checked_sub(1));
                    return Some((&**prefix, &**of_name));
                }
                left = before(longest, Some(same));
            }
            None
        })
    }
}

/// The beginning of a name, with at most this many bytes.
fn before(name: &str, most_bytes: Option<usize>) -> Option<&str> {
    let end = (0..=most_bytes?).rev().find(|end| name.is_char_boundary(*end))?;
    name.get(..end)
}

impl OfName {
    fn insert(&mut self, acl: &Acl) {
        self.count += 1;
        // ACLs with other texts for hosts apply to nobody. They still cover the resource.
        let Ok(host) = parsed(&acl.host) else { return };
        let of_principal = match is_everybody(&acl.principal) {
            true => &mut self.everybody,
            false => self.principals.entry(acl.principal.clone()).or_default(),
        };
        let entries = match host {
            None => &mut of_principal.everywhere,
            Some(address) => of_principal.hosts.entry(address).or_default(),
        };
        entries.push((acl.operation, acl.permission));
    }

    fn remove(&mut self, acl: &Acl) {
        self.count = self.count.saturating_sub(1);
        let Ok(host) = parsed(&acl.host) else { return };
        let is_for_all = is_everybody(&acl.principal);
        let of_principal = match is_for_all {
            true => Some(&mut self.everybody),
            false => self.principals.get_mut(&acl.principal),
        };
        let Some(of_principal) = of_principal else { return };
        let entries = match &host {
            None => Some(&mut of_principal.everywhere),
            Some(address) => of_principal.hosts.get_mut(address),
        };
        let Some(entries) = entries else { return };
        if let Some(place) = entries.iter().position(|entry| *entry == (acl.operation, acl.permission)) {
            entries.swap_remove(place);
        }
        if let (true, Some(address)) = (entries.is_empty(), &host) {
            of_principal.hosts.remove(address);
        }
        if !is_for_all && of_principal.everywhere.is_empty() && of_principal.hosts.is_empty() {
            self.principals.remove(&acl.principal);
        }
    }

    /// What ACLs say about a caller at an address. The first flag: the ACL is for everybody; the second: for every host.
    pub(super) fn about(
        &self,
        principal: &Principal,
        host: IpAddr,
    ) -> impl Iterator<Item = (bool, bool, Operation, Permission)> {
        let named = (!self.principals.is_empty()).then(|| self.principals.get(principal)).flatten();
        [(true, Some(&self.everybody)), (false, named)].into_iter().flat_map(move |(is_for_all, of_principal)| {
            let everywhere = of_principal.map(|of_principal| &of_principal.everywhere);
            let here = of_principal.filter(|of_principal| !of_principal.hosts.is_empty());
            let here = here.and_then(|of_principal| of_principal.hosts.get(&host));
            [(true, everywhere), (false, here)].into_iter().flat_map(move |(is_everywhere, entries)| {
                let entries = entries.into_iter().flatten();
                entries.map(move |(operation, permission)| (is_for_all, is_everywhere, *operation, *permission))
            })
        })
    }
}

fn is_everybody(principal: &Principal) -> bool {
    &*principal.kind == USER && &*principal.name == ANY
}
