//! Users and ACLs, and what follows from them. As in Kafka, it needs Describe on the cluster.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;

use super::{Fault, FaultKind, Visit};
use crate::api::request::access::Resource;
use crate::security::acl::{ANY, Acl, CLUSTER, Operation, PatternType, Permission, ResourceType};
use crate::security::authorizer::{Asked, Authorizer};
use crate::security::principal::Principal;
use crate::types::blocking::may_block;

/// The API's word for a part of an ACL, such as `describe_configs`.
pub(super) fn word<T: Debug>(part: &T) -> String {
    let mut word = String::new();
    for letter in format!("{part:?}").chars() {
        if letter.is_ascii_uppercase() && !word.is_empty() {
            word.push('_');
        }
        word.push(letter.to_ascii_lowercase());
    }
    word
}

fn parse<T: Debug + Copy>(all: &[T], text: &str) -> Result<T, Fault> {
    all.iter().copied().find(|one| word(one).eq_ignore_ascii_case(text)).ok_or_else(|| {
        let words: Vec<String> = all.iter().map(word).collect();
        FaultKind::Invalid.because(format!("{text:?} is none of {}", words.join(", ")))
    })
}

/// An ACL, or the question whether somebody may do something.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AclText {
    principal: String,
    host: Option<String>,
    permission: Option<String>,
    operation: String,
    resource_type: String,
    pattern: Option<String>,
    #[serde(default)]
    resource: String,
}

impl AclText {
    fn of(acl: &Acl) -> Self {
        Self {
            principal: acl.principal.to_string(),
            host: Some(acl.host.to_string()),
            permission: Some(word(&acl.permission)),
            operation: word(&acl.operation),
            resource_type: word(&acl.resource_type),
            pattern: Some(word(&acl.pattern_type)),
            resource: acl.resource.to_string(),
        }
    }

    pub(super) fn parse(&self) -> Result<Acl, Fault> {
        let resource_type = parse(ResourceType::ALL, &self.resource_type)?;
        let resource = match (resource_type, self.resource.as_str()) {
            (ResourceType::Cluster, _) => CLUSTER,
            (_, "") => return Err(FaultKind::Invalid.because("the resource needs a name, or * for all")),
            (_, name) => name,
        };
        let untyped = || FaultKind::Invalid.because(format!("write the principal as User:{}", self.principal));
        Ok(Acl {
            resource_type,
            pattern_type: parse(PatternType::ALL, self.pattern.as_deref().unwrap_or("literal"))?,
            resource: resource.into(),
            principal: Principal::parse(&self.principal).ok_or_else(untyped)?,
            host: self.host.as_deref().unwrap_or(ANY).into(),
            operation: parse(Operation::ALL, &self.operation)?,
            permission: parse(Permission::ALL, self.permission.as_deref().unwrap_or("allow"))?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub struct Acls {
    pub(super) acls: Vec<AclText>,
}

pub async fn acls(visit: &Visit) -> Result<Acls, Fault> {
    visit.require(Operation::Describe, Resource::Cluster)?;
    let image = visit.broker().cluster.image();
    Ok(Acls { acls: may_block(|| image.acls().iter().map(AclText::of).collect()) })
}

#[derive(Serialize)]
pub struct Decision {
    allowed: bool,
    because: String,
}

pub async fn check(visit: &Visit, question: AclText) -> Result<Decision, Fault> {
    visit.require(Operation::Describe, Resource::Cluster)?;
    let Acl { resource_type, resource, principal, host, operation, .. } = question.parse()?;
    let host: IpAddr = match &*host {
        ANY | "" => visit.context.connection.client_address.ip(),
        host => host.parse().map_err(|_| FaultKind::Invalid.because(format!("{host} is no IP address")))?,
    };
    let Some(authorizer) = Authorizer::new(&visit.console.status.config) else {
        return Ok(Decision { allowed: true, because: "authorizer.class.name is not set".to_owned() });
    };
    let image = visit.broker().cluster.image();
    let asked = Asked { principal: &principal, host, operation, resource_type, resource: &resource };
    let rule = authorizer.decide(image.acls(), &asked);
    Ok(Decision { allowed: rule.allows(), because: rule.to_string() })
}

#[derive(Serialize)]
struct User {
    name: Arc<str>,
    mechanisms: Vec<&'static str>,
}

#[derive(Serialize)]
pub struct Users {
    users: Vec<User>,
}

pub async fn users(visit: &Visit) -> Result<Users, Fault> {
    visit.require(Operation::Describe, Resource::Cluster)?;
    let mut users: BTreeMap<Arc<str>, Vec<&'static str>> = BTreeMap::new();
    for ((name, hash), _) in visit.broker().cluster.image().scram_credentials() {
        users.entry(Arc::clone(name)).or_default().push(hash.mechanism().name());
    }
    Ok(Users { users: users.into_iter().map(|(name, mechanisms)| User { name, mechanisms }).collect() })
}
