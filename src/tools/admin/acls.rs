//! `kafka-acls`: shows, adds and removes ACLs (KIP-140, KIP-290).

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use std::collections::BTreeSet;
use std::fmt;
use std::io::{BufRead, IsTerminal, stdin};

use crate::client::admin::text;
use crate::client::{Client, ServerError, To};
use crate::common::connect::{self, BOOTSTRAP_SERVER, COMMAND_CONFIG};
use crate::grammar::options::{Grammar, Kind, Opt, Parsed};
use crate::security::acl::{ANY, CLUSTER, Operation, PatternFilter, PatternType, Permission, ResourceType};
use crate::security::principal::Principal;
use crate::{FAILED, Fault, Terminal, Tool, block_on};

const BOOTSTRAP_CONTROLLER: Opt = Opt::value(
    "bootstrap-controller",
    "controller to connect to",
    Kind::Text,
    "One or more controllers of the cluster, as HOST:PORT, separated by commas.",
);
const ADD: Opt = Opt::flag("add", "Add ACLs.");
const REMOVE: Opt = Opt::flag("remove", "Remove ACLs.");
const LIST: Opt = Opt::flag("list", "Show ACLs: all, or those of the resources that are named.");
const TOPIC: Opt = Opt::value("topic", "topic", Kind::Text, "A topic; * is all topics.");
const CLUSTER_FLAG: Opt = Opt::flag("cluster", "The cluster itself.");
const GROUP: Opt = Opt::value("group", "group", Kind::Text, "A group; * is all groups.");
const TRANSACTIONAL_ID: Opt =
    Opt::value("transactional-id", "transactional-id", Kind::Text, "A transactional id; * is all of them.");
const DELEGATION_TOKEN: Opt =
    Opt::value("delegation-token", "delegation-token", Kind::Text, "The id of a delegation token; * is all of them.");
const USER_PRINCIPAL: Opt = Opt::value(
    "user-principal",
    "user-principal",
    Kind::Text,
    "A user as a resource, for example for the operation CreateTokens.",
);
const PATTERN_TYPE: Opt = Opt::value(
    "resource-pattern-type",
    "type",
    Kind::Choice(&["literal", "prefixed", "any", "match"]),
    "How names are compared. New ACLs are literal or prefixed. To find ACLs, `any` is both, and `match` is all that apply to the resource.",
)
.default("literal");
const OPERATION: Opt = Opt::value(
    "operation",
    "operation",
    Kind::Choice(&[
        "All",
        "Read",
        "Write",
        "Create",
        "Delete",
        "Alter",
        "Describe",
        "ClusterAction",
        "DescribeConfigs",
        "AlterConfigs",
        "IdempotentWrite",
        "CreateTokens",
        "DescribeTokens",
        "TwoPhaseCommit",
    ]),
    "The operation that is allowed or denied. May be repeated.",
)
.default("All");
const ALLOW_PRINCIPAL: Opt =
    Opt::value("allow-principal", "principal", Kind::Text, "Who may do it, as User:NAME; User:* is everybody.");
const DENY_PRINCIPAL: Opt = Opt::value(
    "deny-principal",
    "principal",
    Kind::Text,
    "Who may not do it, whatever other ACLs allow. Without any ACL, nobody may.",
);
const ALLOW_HOST: Opt =
    Opt::value("allow-host", "address", Kind::Text, "The address from which --allow-principal may do it (default *).");
const DENY_HOST: Opt = Opt::value(
    "deny-host",
    "address",
    Kind::Text,
    "The address from which --deny-principal may not do it (default *).",
);
const PRINCIPAL: Opt = Opt::optional("principal", "principal", Kind::Text, "With --list: only the ACLs of this user.");
const PRODUCER: Opt = Opt::flag("producer", "What a producer needs: Write, Describe and Create on the topic.");
const CONSUMER: Opt =
    Opt::flag("consumer", "What a consumer needs: Read and Describe on the topic, and Read on the group.");
const IDEMPOTENT: Opt = Opt::flag("idempotent", "With --producer: idempotent writes, which old clusters need.");
const FORCE: Opt = Opt::flag("force", "Do not ask before ACLs are removed.");

pub(crate) static TOOL: Tool = Tool {
    name: "kafka-acls",
    about: "This tool helps to manage acls on kafka.",
    grammar: Grammar::Jopt(&[
        BOOTSTRAP_SERVER,
        BOOTSTRAP_CONTROLLER,
        COMMAND_CONFIG,
        ADD,
        REMOVE,
        LIST,
        TOPIC,
        CLUSTER_FLAG,
        GROUP,
        TRANSACTIONAL_ID,
        DELEGATION_TOKEN,
        USER_PRINCIPAL,
        PATTERN_TYPE,
        OPERATION,
        ALLOW_PRINCIPAL,
        DENY_PRINCIPAL,
        ALLOW_HOST,
        DENY_HOST,
        PRINCIPAL,
        PRODUCER,
        CONSUMER,
        IDEMPOTENT,
        FORCE,
    ]),
    run,
};

/// Who may do what from where: an ACL without its resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    principal: Principal,
    host: String,
    operation: Operation,
    permission: Permission,
}

/// In the form of Kafka's `AccessControlEntry`.
impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { principal, host, operation, permission } = self;
        let (operation, permission) = (constant(operation), constant(permission));
        write!(f, "(principal={principal}, host={host}, operation={operation}, permissionType={permission})")
    }
}

/// The resources that the command line names.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Resource {
    kind: ResourceType,
    name: String,
    pattern: PatternFilter,
}

/// In the form of Kafka's `ResourcePattern`.
impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, pattern) = (constant(&self.kind), pattern_name(self.pattern));
        write!(f, "ResourcePattern(resourceType={kind}, name={}, patternType={pattern})", self.name)
    }
}

/// The name of a Java constant: `TransactionalId` is `TRANSACTIONAL_ID`.
fn constant(name: &impl fmt::Debug) -> String {
    let mut text = String::new();
    for letter in format!("{name:?}").chars() {
        if letter.is_ascii_uppercase() && !text.is_empty() {
            text.push('_');
        }
        text.push(letter.to_ascii_uppercase());
    }
    text
}

fn pattern_name(pattern: PatternFilter) -> String {
    match pattern {
        PatternFilter::Exactly(pattern) => constant(&pattern),
        other => constant(&other),
    }
}

fn run(parsed: &Parsed, terminal: &mut Terminal) -> Result<u8, Fault> {
    check(parsed)?;
    let done = execute(parsed, terminal);
    match done {
        Ok(()) => Ok(0),
        Err(fault @ Fault::Usage(_)) => Err(fault),
        // Kafka's tool prints this to standard output.
        Err(fault) => {
            terminal
                .line(format_args!("Error while executing ACL command: {}", fault.message_as_cause("describeAcls")));
            Ok(FAILED)
        }
    }
}

fn execute(parsed: &Parsed, terminal: &mut Terminal) -> Result<(), Fault> {
    let mut properties = connect::properties(parsed, COMMAND_CONFIG)?;
    connect::set_bootstrap(&mut properties, parsed.value(BOOTSTRAP_SERVER)?, parsed.value(BOOTSTRAP_CONTROLLER)?)?;
    properties.set_default("client.id", "adminclient-1");
    let client = connect::client(&properties, terminal)?;
    block_on(async {
        if parsed.has(ADD) {
            add(parsed, &client, terminal).await
        } else if parsed.has(REMOVE) {
            remove(parsed, &client, terminal).await
        } else {
            list(parsed, &client, terminal).await
        }
    })
}

fn check(parsed: &Parsed) -> Result<(), Fault> {
    let refuse = |is_wrong: bool, message: &str| if is_wrong { Err(Fault::usage(message)) } else { Ok(()) };
    let has = |option| parsed.has(option);
    refuse(
        has(BOOTSTRAP_SERVER) && has(BOOTSTRAP_CONTROLLER),
        "Only one of --bootstrap-server or --bootstrap-controller must be specified",
    )?;
    refuse(
        !has(BOOTSTRAP_SERVER) && !has(BOOTSTRAP_CONTROLLER),
        "One of --bootstrap-server or --bootstrap-controller must be specified",
    )?;
    let actions = [ADD, REMOVE, LIST].into_iter().filter(|option| has(*option)).count();
    refuse(actions != 1, "Command must include exactly one action: --list, --add, --remove. ")?;
    parsed.check_invalid(LIST, &[PRODUCER, CONSUMER, ALLOW_HOST, ALLOW_PRINCIPAL, DENY_HOST, DENY_PRINCIPAL])?;
    parsed.check_invalid(PRODUCER, &[OPERATION, DENY_PRINCIPAL, DENY_HOST])?;
    parsed.check_invalid(CONSUMER, &[OPERATION, DENY_PRINCIPAL, DENY_HOST])?;
    refuse(has(PRINCIPAL) && !has(LIST), "The --principal option is only available if --list is set")?;
    refuse(has(PRODUCER) && !has(TOPIC), "With --producer you must specify a --topic")?;
    refuse(has(IDEMPOTENT) && !has(PRODUCER), "The --idempotent option is only available if --producer is set")?;
    let is_mixed = !has(PRODUCER) && (has(CLUSTER_FLAG) || has(TRANSACTIONAL_ID));
    refuse(
        has(CONSUMER) && (!has(TOPIC) || !has(GROUP) || is_mixed),
        "With --consumer you must specify a --topic and a --group and no --cluster or --transactional-id option should be specified.",
    )
}

fn pattern(parsed: &Parsed) -> Result<PatternFilter, Fault> {
    let given = parsed.value(PATTERN_TYPE)?.unwrap_or_default();
    Ok(match given.to_ascii_lowercase().as_str() {
        "literal" => PatternFilter::Exactly(PatternType::Literal),
        "prefixed" => PatternFilter::Exactly(PatternType::Prefixed),
        "any" => PatternFilter::Any,
        "match" => PatternFilter::Match,
        _ => {
            let option = PATTERN_TYPE.name;
            return Err(Fault::thrown(format!("Cannot parse argument '{given}' of option {option}")));
        }
    })
}

/// The resources that the command line names. Perhaps none.
fn resources(parsed: &Parsed) -> Result<Vec<Resource>, Fault> {
    let pattern = pattern(parsed)?;
    let mut found: Vec<Resource> = Vec::new();
    let mut add = |kind, name: &str, pattern| {
        let resource = Resource { kind, name: name.to_owned(), pattern };
        if !found.contains(&resource) {
            found.push(resource);
        }
    };
    for (option, kind) in [
        (TOPIC, ResourceType::Topic),
        (GROUP, ResourceType::Group),
        (TRANSACTIONAL_ID, ResourceType::TransactionalId),
        (DELEGATION_TOKEN, ResourceType::DelegationToken),
        (USER_PRINCIPAL, ResourceType::User),
    ] {
        parsed.all(option).into_iter().for_each(|name| add(kind, name.trim(), pattern));
    }
    let literal = PatternFilter::Exactly(PatternType::Literal);
    if (pattern == literal && parsed.has(CLUSTER_FLAG)) || parsed.has(IDEMPOTENT) {
        add(ResourceType::Cluster, CLUSTER, literal);
    }
    Ok(found)
}

fn principals(parsed: &Parsed, option: Opt) -> Result<Vec<Principal>, Fault> {
    let parse = |given: &str| {
        let wrong = || format!("expected a string in format principalType:principalName but got {given}");
        Principal::parse(given).ok_or_else(|| Fault::thrown(wrong()))
    };
    parsed.all(option).into_iter().map(|given| parse(given.trim())).collect()
}

/// The entries for these operations.
fn entries(parsed: &Parsed, operations: &[Operation]) -> Result<BTreeSet<Entry>, Fault> {
    let mut entries = BTreeSet::new();
    for (who, whence, permission) in
        [(ALLOW_PRINCIPAL, ALLOW_HOST, Permission::Allow), (DENY_PRINCIPAL, DENY_HOST, Permission::Deny)]
    {
        let hosts = parsed.all(whence);
        let hosts = if hosts.is_empty() { vec![ANY] } else { hosts };
        for principal in principals(parsed, who)? {
            for (host, operation) in hosts.iter().flat_map(|host| operations.iter().map(move |one| (host, one))) {
                let (principal, host) = (principal.clone(), host.trim().to_owned());
                entries.insert(Entry { principal, host, operation: *operation, permission });
            }
        }
    }
    Ok(entries)
}

/// What Kafka's authorizer checks for resources of a type, in addition to `All`.
fn supported(kind: ResourceType) -> &'static [Operation] {
    use Operation::*;
    match kind {
        ResourceType::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Cluster => {
            &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
        }
        ResourceType::TransactionalId => &[Write, Describe, TwoPhaseCommit],
        ResourceType::DelegationToken => &[Describe],
        ResourceType::User => &[CreateTokens, DescribeTokens],
    }
}

/// The operations that were given. `None`: one of them does not exist.
fn operations(parsed: &Parsed) -> Option<Vec<Operation>> {
    let find = |given: &str| {
        let known = |operation: &&Operation| format!("{operation:?}").eq_ignore_ascii_case(given.trim());
        Operation::ALL.iter().find(known).copied()
    };
    parsed.all(OPERATION).into_iter().map(find).collect()
}

/// The entries for each resource on the command line.
fn wanted(parsed: &Parsed) -> Result<Vec<(Resource, BTreeSet<Entry>)>, Fault> {
    use Operation::{Create, Describe, IdempotentWrite, Read, Write};
    let resources = resources(parsed)?;
    if resources.is_empty() {
        return Err(Fault::usage(
            "You must provide at least one resource: --topic <topic> or --cluster or --group <group> or --delegation-token <Delegation Token ID>",
        ));
    }
    let (is_producer, is_consumer) = (parsed.has(PRODUCER), parsed.has(CONSUMER));
    let given = operations(parsed);
    let mut wanted = Vec::new();
    for resource in resources {
        let mut operations: Vec<Operation> = Vec::new();
        let mut is_meant = !is_producer && !is_consumer;
        if is_meant {
            let fits =
                |operation: &Operation| *operation == Operation::All || supported(resource.kind).contains(operation);
            operations = given.clone().filter(|given| given.iter().all(fits)).ok_or_else(|| {
                let known: Vec<String> =
                    [Operation::All].iter().chain(supported(resource.kind)).map(constant).collect();
                let (kind, known) = (constant(&resource.kind), known.join(", "));
                Fault::usage(format!("ResourceType {kind} only supports operations [{known}]"))
            })?;
        }
        let role: [(bool, ResourceType, &[Operation]); 5] = [
            (is_producer, ResourceType::Topic, &[Write, Describe, Create]),
            (is_producer, ResourceType::TransactionalId, &[Write, Describe]),
            (is_producer && parsed.has(IDEMPOTENT), ResourceType::Cluster, &[IdempotentWrite]),
            (is_consumer, ResourceType::Topic, &[Read, Describe]),
            (is_consumer, ResourceType::Group, &[Read]),
        ];
        for (_, _, needed) in role.into_iter().filter(|(is_asked, kind, _)| *is_asked && *kind == resource.kind) {
            is_meant = true;
            operations.extend(needed);
        }
        if is_meant {
            wanted.push((resource, entries(parsed, &operations)?));
        }
    }
    Ok(wanted)
}

/// Each entry in a line of its own.
fn lines(entries: &BTreeSet<Entry>) -> String {
    entries.iter().map(|entry| format!("\t{entry}\n")).collect()
}

async fn add(parsed: &Parsed, client: &Client, terminal: &mut Terminal) -> Result<(), Fault> {
    let pattern = pattern(parsed)?;
    let PatternFilter::Exactly(pattern_type) = pattern else {
        let pattern = pattern_name(pattern);
        return Err(Fault::usage(format!(
            "A '--resource-pattern-type' value of '{pattern}' is not valid when adding acls."
        )));
    };
    let wanted = wanted(parsed)?;
    if wanted.iter().any(|(_, entries)| entries.is_empty()) {
        return Err(Fault::usage(
            "You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.",
        ));
    }
    for (resource, mut entries) in wanted {
        // The cluster of `--idempotent` has a literal name, whatever the other resources have.
        let pattern_type = if resource.kind == ResourceType::Cluster { PatternType::Literal } else { pattern_type };
        let there = find(client, Some(&resource)).await?;
        for entry in there.into_iter().flat_map(|(_, entries)| entries) {
            if entries.remove(&entry) {
                terminal.line(format_args!("Acl (pattern={resource}, entry={entry}) already exists."));
            }
        }
        if entries.is_empty() {
            continue;
        }
        terminal.line(format_args!("Adding ACLs for resource `{resource}`: \n {}", lines(&entries)));
        let creations = entries.iter().map(|entry| {
            AclCreation::default()
                .with_resource_type(resource.kind.code())
                .with_resource_name(text(resource.name.as_str()))
                .with_resource_pattern_type(pattern_type.code())
                .with_principal(text(entry.principal.to_string()))
                .with_host(text(entry.host.as_str()))
                .with_operation(entry.operation.code())
                .with_permission_type(entry.permission.code())
        });
        let request = CreateAclsRequest::default().with_creations(creations.collect());
        let answer = client.send(&To::Any, &request).await?;
        for result in answer.results {
            ServerError::check(result.error_code, result.error_message.as_deref())?;
        }
    }
    Ok(())
}

async fn remove(parsed: &Parsed, client: &Client, terminal: &mut Terminal) -> Result<(), Fault> {
    for (resource, entries) in wanted(parsed)? {
        let question = match entries.is_empty() {
            true => format!("Are you sure you want to delete all ACLs for resource filter `{resource}`? (y/n)"),
            false => format!(
                "Are you sure you want to remove ACLs: \n {} from resource filter `{resource}`? (y/n)",
                lines(&entries)
            ),
        };
        if !parsed.has(FORCE) && !is_confirmed(&question, terminal)? {
            continue;
        }
        let filter = || {
            DeleteAclsFilter::default()
                .with_resource_type_filter(resource.kind.code())
                .with_resource_name_filter(Some(text(resource.name.as_str())))
                .with_pattern_type_filter(resource.pattern.code())
        };
        let mut filters: Vec<_> = entries
            .iter()
            .map(|entry| {
                filter()
                    .with_principal_filter(Some(text(entry.principal.to_string())))
                    .with_host_filter(Some(text(entry.host.as_str())))
                    .with_operation(entry.operation.code())
                    .with_permission_type(entry.permission.code())
            })
            .collect();
        if filters.is_empty() {
            let all = filter().with_principal_filter(None).with_host_filter(None);
            filters.push(all.with_operation(ANY_CODE).with_permission_type(ANY_CODE));
        }
        let request = DeleteAclsRequest::default().with_filters(filters);
        let answer = client.send(&To::Any, &request).await?;
        for result in answer.filter_results {
            ServerError::check(result.error_code, result.error_message.as_deref())?;
        }
    }
    Ok(())
}

/// Kafka's tool needs a terminal for the answer. This one also reads it from a pipe.
fn is_confirmed(question: &str, terminal: &mut Terminal) -> Result<bool, Fault> {
    terminal.line(question);
    terminal.flush();
    let mut answer = String::new();
    let has_answer = stdin().lock().read_line(&mut answer).is_ok_and(|bytes| bytes > 0);

    match answer.trim().to_ascii_lowercase().as_str() {
        "y" => Ok(true),
        "n" | "no" => Ok(false),
        _ if has_answer && stdin().is_terminal() => Ok(false),
        // A script must not take the right for revoked.
        _ => Err(Fault::thrown(format!(
            "the answer is neither y nor n, so the ACLs stay. In a script, use --{}",
            FORCE.name
        ))),
    }
}

async fn list(parsed: &Parsed, client: &Client, terminal: &mut Terminal) -> Result<(), Fault> {
    let (resources, users) = (resources(parsed)?, principals(parsed, PRINCIPAL)?);
    let mut found: Vec<(Resource, BTreeSet<Entry>)> = Vec::new();
    if resources.is_empty() {
        found = find(client, None).await?;
    }
    for resource in &resources {
        for one in find(client, Some(resource)).await? {
            if !found.contains(&one) {
                found.push(one);
            }
        }
    }
    if users.is_empty() {
        found.iter().for_each(|(resource, entries)| show(resource, entries, terminal));
    }
    for user in users {
        terminal.line(format_args!("ACLs for principal `{user}`"));
        for (resource, entries) in &found {
            let own: BTreeSet<Entry> = entries.iter().filter(|entry| entry.principal == user).cloned().collect();
            if !own.is_empty() {
                show(resource, &own, terminal);
            }
        }
    }
    Ok(())
}

fn show(resource: &Resource, entries: &BTreeSet<Entry>, terminal: &mut Terminal) {
    terminal.line(format_args!("Current ACLs for resource `{resource}`:\n{}", lines(entries)));
}

/// Kafka's code in a filter for every kind.
const ANY_CODE: i8 = 1;

/// The ACLs of the resource, or all. Leaves out those of kinds that this version does not know.
async fn find(client: &Client, resource: Option<&Resource>) -> Result<Vec<(Resource, BTreeSet<Entry>)>, Fault> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(resource.map_or(ANY_CODE, |resource| resource.kind.code()))
        .with_resource_name_filter(resource.map(|resource| text(resource.name.as_str())))
        .with_pattern_type_filter(resource.map_or(ANY_CODE, |resource| resource.pattern.code()))
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY_CODE)
        .with_permission_type(ANY_CODE);
    let answer = client.send(&To::Any, &request).await?;
    ServerError::check(answer.error_code, answer.error_message.as_deref())?;
    let found = answer.resources.iter().filter_map(|found| {
        let entries = found.acls.iter().filter_map(|acl| {
            Some(Entry {
                principal: Principal::parse(&acl.principal)?,
                host: acl.host.to_string(),
                operation: Operation::from_code(acl.operation)?,
                permission: Permission::from_code(acl.permission_type)?,
            })
        });
        let resource = Resource {
            kind: ResourceType::from_code(found.resource_type)?,
            name: found.resource_name.to_string(),
            pattern: PatternFilter::from_code(found.pattern_type)?,
        };
        Some((resource, entries.collect()))
    });
    Ok(found.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_java() {
        assert_eq!(constant(&ResourceType::TransactionalId), "TRANSACTIONAL_ID");
        assert_eq!(constant(&Operation::All), "ALL");
        let resource = Resource { kind: ResourceType::Topic, name: "t".into(), pattern: PatternFilter::Match };
        assert_eq!(resource.to_string(), "ResourcePattern(resourceType=TOPIC, name=t, patternType=MATCH)");
        let Some((_, Kind::Choice(names))) = OPERATION.argument() else { panic!("no choice") };
        let all: Vec<String> = Operation::ALL.iter().map(|operation| format!("{operation:?}")).collect();
        assert_eq!(names, all);
    }
}
