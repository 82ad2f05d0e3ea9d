//! What a request's caller may do. Each handler asks here before it looks a name up, so a forbidden name and a missing one look alike.

use kafka_protocol::ResponseError;
use std::sync::Arc;
use std::time::Duration;

use super::audit;
use super::context::{CloseReason, Connection, RequestContext, Scope, api_name};
use crate::api::Broker;
use crate::cluster::MetadataImage;
use crate::group::consumer::regex::Shown;
use crate::peers::QUORUM_KEY;
use crate::security::acl::{ANY, CLUSTER, Operation, ResourceType};
use crate::security::authorizer::{Asked, Authorizer, Rule};
use crate::security::principal::Principal;

/// Kafka's message for a group of which the caller may know, but not its topics.
pub const FORBIDDEN_TOPICS: &str = "The group has described topic(s) that the client is not authorized to describe.";

/// What an operation is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    Topic(&'a str),
    Group(&'a str),
    TransactionalId(&'a str),
    Cluster,
    DelegationToken(&'a str),
    /// A principal, such as `User:alice`.
    User(&'a str),
}

impl<'a> Resource<'a> {
    /// What a caller gets that may not do what it asks for.
    pub fn refusal(self) -> ResponseError {
        match self {
            Self::Topic(_) => ResponseError::TopicAuthorizationFailed,
            Self::Group(_) => ResponseError::GroupAuthorizationFailed,
            Self::TransactionalId(_) => ResponseError::TransactionalIdAuthorizationFailed,
            Self::Cluster => ResponseError::ClusterAuthorizationFailed,
            Self::DelegationToken(_) | Self::User(_) => ResponseError::DelegationTokenAuthorizationFailed,
        }
    }

    fn parts(self) -> (ResourceType, &'a str) {
        match self {
            Self::Topic(name) => (ResourceType::Topic, name),
            Self::Group(id) => (ResourceType::Group, id),
            Self::TransactionalId(id) => (ResourceType::TransactionalId, id),
            Self::Cluster => (ResourceType::Cluster, CLUSTER),
            Self::DelegationToken(id) => (ResourceType::DelegationToken, id),
            Self::User(principal) => (ResourceType::User, principal),
        }
    }
}

/// Whether the other side of a connection may act as a node of this cluster, and send a message with this key.
///
/// # Errors
/// Why it may not.
pub fn check_node(broker: &Broker, connection: &Connection, api_key: i16) -> Result<(), CloseReason> {
    let Some(authorizer) = &broker.authorizer else { return Ok(()) };
    // First, so that the image is not older than this answer.
    let has_caught_up = broker.cluster.has_caught_up();
    let (principal, image) = (connection.principal(), broker.cluster.image());
    let asked = Asked {
        principal: &principal,
        host: connection.client_address.ip(),
        operation: Operation::ClusterAction,
        resource_type: ResourceType::Cluster,
        resource: CLUSTER,
    };
    match authorizer.decide(image.acls(), &asked) {
        Rule::SuperUser => Ok(()),
        // A new or restored node has no ACLs yet, so only `super.users` can help.
        rule if !rule.allows() && image.cluster_id().is_empty() => {
            Err(CloseReason::NotCaughtUp(Arc::clone(&principal)))
        }
        rule if !rule.allows() => Err(CloseReason::NotANode(Arc::clone(&principal))),
        _ if has_caught_up || (api_key == QUORUM_KEY && broker.early_nodes.need_acls(&broker.quorum_leader)) => Ok(()),
        _ => Err(CloseReason::NotCaughtUp(Arc::clone(&principal))),
    }
}

/// The topics that the caller may know of, for a group that looks for them by itself. `None`: all.
pub fn shown_topics(broker: &Arc<Broker>, context: &RequestContext) -> Option<Shown> {
    if Access::of(broker, context).is_unlimited() {
        return None;
    }
    let (broker, context) = (Arc::clone(broker), RequestContext { memory: None, ..context.clone() });
    Some(Shown(Arc::new(move |name| Access::of(&broker, &context).shows(Operation::Describe, Resource::Topic(name)))))
}

/// Why a caller may do something, or may not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grant {
    /// By an ACL for the name or a prefix, as a super user, or because there is no authorizer.
    Explicit,
    /// By an ACL for `*`.
    Wildcard,
    /// Only by `allow.everyone.if.no.acl.found`.
    ByDefault,
    /// Nothing allows it.
    Missing,
    /// An ACL denies it.
    Denied,
}

impl Grant {
    pub fn allows(self) -> bool {
        !matches!(self, Self::Missing | Self::Denied)
    }
}

/// The rights of one request's caller, as the metadata has them now.
pub struct Access<'a> {
    context: &'a RequestContext,
    /// `None` if the caller may do everything.
    rules: Option<Rules<'a>>,
}

struct Rules<'a> {
    authorizer: &'a Authorizer,
    principal: &'a Principal,
    /// Whether the image's ACLs may be out of date.
    is_early: bool,
    image: Arc<MetadataImage>,
}

impl<'a> Access<'a> {
    pub fn of(broker: &'a Broker, context: &'a RequestContext) -> Self {
        // A controller whose file lacks the authorizer must not open the brokers that have one.
        let authorizer = broker.authorizer.as_ref().or(context.connection.remote_authorizer.as_deref());
        let known = authorizer.zip(context.principal.as_deref());
        let rules = known.map(|(authorizer, principal)| {
            // The listeners for clients open when the broker has caught up.
            let is_early = context.scope != Scope::Broker && !broker.cluster.has_caught_up();
            Rules { authorizer, principal, is_early, image: broker.cluster.image() }
        });
        Self { context, rules }
    }

    /// For requests by which brokers also read from each other. They may have only ClusterAction, which is enough in
    /// Kafka. With that right they can copy any log, and so all that these requests show.
    pub fn to_read(broker: &'a Broker, context: &'a RequestContext) -> Self {
        let access = Self::of(broker, context);
        // Other clients get the answer that Kafka gives.
        let is_other_broker = !access.is_unlimited()
            && context.client_id.strip_prefix("broker-").is_some_and(|id| id.parse::<u32>().is_ok())
            && *context.connection.listener == *broker.config().listeners.inter_broker
            && access.shows(Operation::ClusterAction, Resource::Cluster);
        if is_other_broker { Self { context, rules: None } } else { access }
    }

    /// How long a fetch may wait. It would still get records after its right was revoked.
    pub fn limit_wait(&self, wait: Duration) -> Duration {
        const LONGEST_WAIT: Duration = Duration::from_secs(30);
        if self.is_unlimited() { wait } else { wait.min(LONGEST_WAIT) }
    }

    /// Where the request came in.
    pub fn scope(&self) -> Scope {
        self.context.scope
    }

    /// Whether there are no rules for this caller, so that nobody need ask for each item.
    pub fn is_unlimited(&self) -> bool {
        self.rules.is_none()
    }

    /// Whether the caller may do what it has asked for.
    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.decide(operation, resource, |asked, rule| audit::asked(|| api_name(self.context.api_key), asked, rule))
    }

    /// As [`Self::allows`], for something that is not one of Kafka's APIs. The audit log calls it `api`.
    pub fn allows_in(&self, api: &str, operation: Operation, resource: Resource<'_>) -> bool {
        self.decide(operation, resource, |asked, rule| audit::asked(|| api.to_owned(), asked, rule))
    }

    /// # Errors
    /// Kafka's code for this kind of resource, if the caller may not do what it has asked for.
    pub fn check(&self, operation: Operation, resource: Resource<'_>) -> Result<(), ResponseError> {
        if self.allows(operation, resource) { Ok(()) } else { Err(resource.refusal()) }
    }

    /// Whether the caller may describe all of these topics.
    pub fn allows_topics<'b>(&self, mut names: impl Iterator<Item = &'b str>) -> bool {
        self.is_unlimited() || names.all(|name| self.allows(Operation::Describe, Resource::Topic(name)))
    }

    /// As [`Self::allows`], without a line in the audit log: for an item that the caller has not named, and for a right in whose place another one is enough.
    pub fn shows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.decide(operation, resource, |_, _| {})
    }

    /// As [`Self::shows`], with the reason.
    pub fn grant(&self, operation: Operation, resource: Resource<'_>) -> Grant {
        let mut grant = Grant::Explicit;
        let is_allowed = self.decide(operation, resource, |_, rule| match rule {
            Rule::Acl(_) if !rule.allows() => grant = Grant::Denied,
            Rule::Acl(acl) if acl.is_wildcard() => grant = Grant::Wildcard,
            Rule::NoAcl { .. } => grant = Grant::ByDefault,
            _ => {}
        });
        if is_allowed || grant == Grant::Denied { grant } else { Grant::Missing }
    }

    /// Whether the caller may do this with any resource of the type, existing or not.
    pub fn allows_any(&self, operation: Operation, resource_type: ResourceType) -> bool {
        self.rules.as_ref().is_none_or(|rules| {
            if rules.is_early {
                return rules.authorizer.decide_early(rules.principal).allows();
            }
            rules.authorizer.allows_any(rules.image.acls(), &self.asked(rules, operation, resource_type, ""))
        })
    }

    /// Whether the caller may do this with every topic, also with those that do not exist yet.
    pub fn allows_all_topics(&self, operation: Operation) -> bool {
        // An ACL can deny a name or a prefix in spite of the wildcard.
        let denies_some = |rules: &Rules<'_>| {
            rules.authorizer.denies_any(rules.image.acls(), &self.asked(rules, operation, ResourceType::Topic, ""))
        };
        self.allows(operation, Resource::Topic(ANY)) && !self.rules.as_ref().is_some_and(denies_some)
    }

    fn decide(&self, operation: Operation, resource: Resource<'_>, note: impl FnOnce(&Asked<'_>, &Rule<'_>)) -> bool {
        self.rules.as_ref().is_none_or(|rules| {
            let (resource_type, name) = resource.parts();
            let asked = self.asked(rules, operation, resource_type, name);
            let rule = match rules.is_early {
                true => rules.authorizer.decide_early(rules.principal),
                false => rules.authorizer.decide(rules.image.acls(), &asked),
            };
            note(&asked, &rule);
            // A controller that has no metadata yet does not know whether there are ACLs.
            rule.allows() && !(matches!(rule, Rule::NoAcl { .. }) && rules.image.cluster_id().is_empty())
        })
    }

    fn asked<'b>(
        &self,
        rules: &'b Rules<'_>,
        operation: Operation,
        resource_type: ResourceType,
        resource: &'b str,
    ) -> Asked<'b> {
        let host = self.context.connection.client_address.ip();
        Asked { principal: rules.principal, host, operation, resource_type, resource }
    }
}
