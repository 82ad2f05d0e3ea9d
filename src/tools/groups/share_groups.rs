//! `kafka-share-groups`: lists, describes and deletes share groups, and deletes or resets their offsets (KIP-932).

use kafka_protocol::ResponseError::{
    GroupAuthorizationFailed, GroupIdNotFound, InvalidGroupId, NonEmptyGroup, TopicAuthorizationFailed,
    UnknownTopicOrPartition,
};
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, GroupId, ShareGroupDescribeRequest,
};
use std::collections::{BTreeMap, BTreeSet};

use crate::client::admin::{text, topic_name};
use crate::client::offsets::{LATEST, Partition};
use crate::client::{Client, ServerError};
use crate::common::connect::{BOOTSTRAP_SERVER, COMMAND_CONFIG};
use crate::common::java;
use crate::grammar::options::{Grammar, Kind, Opt, Parsed};
use crate::groups::consumer_groups::cluster::{self, Listing, ask, coordinator};
use crate::groups::consumer_groups::plan::{Plan, write_csv};
use crate::groups::consumer_groups::show::{self, row, widest};
use crate::groups::consumer_groups::{
    ALL_TOPICS, DRY_RUN, EXECUTE, EXPORT, FROM_FILE, Failed, OFFSETS, TIMEOUT, TO_CURRENT, TO_DATETIME, TO_EARLIEST,
    TO_LATEST, TO_OFFSET, VERBOSE, cause, open_client, reset, wrapped_cause,
};
use crate::groups::states;
use crate::protocol::messages::{DescribeShareGroupOffsetsRequest, OffsetOfPartition, OffsetsOfGroupRequest};
use crate::{Fault, Terminal, Tool, block_on};

const GROUP: Opt = Opt::value("group", "group id", Kind::Text, "The group. Can be given several times.");
const TOPIC: Opt = Opt::value(
    "topic",
    "topic",
    Kind::Text,
    "Reset or delete the offsets of this topic. To reset only some partitions: topic:0,1,2. Can be given several times.",
);
const LIST: Opt = Opt::flag("list", "List all share groups.");
const DESCRIBE: Opt = Opt::flag("describe", "Describe a group: its offsets and lag, its members, or its state.");
const ALL_GROUPS: Opt = Opt::flag("all-groups", "Use all share groups.");
const DELETE: Opt = Opt::flag("delete", "Delete groups with all their offsets.");
const RESET_OFFSETS: Opt = Opt::flag(
    "reset-offsets",
    "Set a group's offsets; the group must have no members. Needs --dry-run or --execute; --all-topics or --topic (but with --from-file); and one of \
     --to-datetime, --to-earliest, --to-latest, --from-file, --to-current, --to-offset. --export shows the result as CSV.",
);
const MEMBERS: Opt = Opt::flag("members", "Describe the group's members.");
const STATE: Opt = Opt::optional(
    "state",
    "String",
    Kind::Text,
    "With --describe: show the group's state. With --list: show the states, or only groups in these states: --state stable,empty.",
);
const DELETE_OFFSETS: Opt = Opt::flag("delete-offsets", "Delete a group's offsets for topics.");

pub(crate) static TOOL: Tool = Tool {
    name: "kafka-share-groups",
    about: "This tool helps to list, describe, reset and delete share groups.",
    grammar: Grammar::Jopt(&[
        BOOTSTRAP_SERVER,
        GROUP,
        TOPIC,
        ALL_TOPICS,
        LIST,
        DESCRIBE,
        ALL_GROUPS,
        DELETE,
        TIMEOUT,
        COMMAND_CONFIG,
        RESET_OFFSETS,
        DELETE_OFFSETS,
        DRY_RUN,
        EXECUTE,
        EXPORT,
        FROM_FILE,
        TO_CURRENT,
        TO_DATETIME,
        TO_EARLIEST,
        TO_LATEST,
        TO_OFFSET,
        MEMBERS,
        OFFSETS,
        STATE,
        VERBOSE,
    ]),
    run,
};

const ACTIONS: [Opt; 5] = [LIST, DESCRIBE, DELETE, RESET_OFFSETS, DELETE_OFFSETS];
const SCENARIOS: [Opt; 6] = [FROM_FILE, TO_CURRENT, TO_DATETIME, TO_EARLIEST, TO_LATEST, TO_OFFSET];

fn listed(options: &[Opt]) -> String {
    options.iter().map(Opt::to_string).collect::<Vec<_>>().join(", ")
}

fn check(parsed: &Parsed) -> Result<(), Fault> {
    let has = |option: Opt| parsed.has(option);
    for (option, needs) in
        [(MEMBERS, &[DESCRIBE][..]), (OFFSETS, &[DESCRIBE]), (STATE, &[DESCRIBE, LIST]), (VERBOSE, &[DESCRIBE])]
    {
        parsed.check_available(option, needs)?;
    }
    parsed.check_required(&[BOOTSTRAP_SERVER])?;
    let usage = |message: String| Err(Fault::usage(message));
    if has(DESCRIBE) {
        if !has(GROUP) && !has(ALL_GROUPS) {
            return usage(format!("Option {DESCRIBE} takes one of these options: {}", listed(&[ALL_GROUPS, GROUP])));
        }
        let views = [MEMBERS, OFFSETS, STATE];
        if views.iter().filter(|option| has(**option)).count() > 1 {
            return usage(format!("Option {DESCRIBE} takes at most one of these options: {}", listed(&views)));
        }
        if parsed.value(STATE)?.is_some() {
            return usage(format!("Option {DESCRIBE} does not take a value for {STATE}"));
        }
    }
    if has(DELETE) {
        match (has(GROUP), has(ALL_GROUPS)) {
            (false, false) => return usage(format!("Option {DELETE} takes the options {GROUP} or {ALL_GROUPS}.")),
            (true, true) => {
                return usage(format!("Option {DELETE} takes either {GROUP} or {ALL_GROUPS}, not both."));
            }
            _ => {}
        }
        if has(TOPIC) || has(ALL_TOPICS) {
            return usage(format!("Option {DELETE} does not take the options {TOPIC} or {ALL_TOPICS}."));
        }
    }
    if has(DELETE_OFFSETS) && !(has(GROUP) && has(TOPIC)) {
        return usage(format!("Option {DELETE_OFFSETS} takes the following options: {}", listed(&[GROUP, TOPIC])));
    }
    if has(RESET_OFFSETS) {
        check_reset(parsed)?;
    }
    parsed.check_invalid(GROUP, &[ALL_GROUPS])?;
    parsed.check_invalid(GROUP, &[LIST])?;
    parsed.check_invalid(TOPIC, &[LIST, DESCRIBE])
}

fn check_reset(parsed: &Parsed) -> Result<(), Fault> {
    let has = |option: Opt| parsed.has(option);
    let wrong = match (has(DRY_RUN), has(EXECUTE)) {
        (true, true) => Some(format!("only accepts one of {EXECUTE} and {DRY_RUN}")),
        (false, false) => Some(format!("takes the option: {EXECUTE} or {DRY_RUN}")),
        _ if !has(GROUP) => Some(format!("takes the option: {GROUP}")),
        _ if !has(TOPIC) && !has(ALL_TOPICS) && !has(FROM_FILE) => {
            Some(format!("takes one of these options: {}", listed(&[ALL_TOPICS, FROM_FILE, TOPIC])))
        }
        _ if !SCENARIOS.iter().any(|option| has(*option)) => {
            Some(format!("takes one of these options: {}", listed(&SCENARIOS)))
        }
        _ => None,
    };
    if let Some(wrong) = wrong {
        return Err(Fault::usage(format!("Option {RESET_OFFSETS} {wrong}")));
    }
    // The file would also move the topics that are not named.
    parsed.check_invalid(TOPIC, &[FROM_FILE])?;
    parsed.check_exclusive(&SCENARIOS)
}

fn run(parsed: &Parsed, terminal: &mut Terminal) -> Result<u8, Fault> {
    check(parsed)?;
    if ACTIONS.iter().filter(|action| parsed.has(**action)).count() != 1 {
        return Err(Fault::usage(
            "Command must include exactly one action: --list, --describe, --delete, --reset-offsets, --delete-offsets.",
        ));
    }
    let client = open_client(parsed, terminal)?;
    match block_on(async { Ok(act(&client, parsed, terminal).await) })? {
        Ok(()) => Ok(0),
        Err(Failed::Usage(message)) => Err(Fault::usage(message)),
        // As in Kafka, the exit code is 0.
        Err(Failed::Operation(message)) => {
            terminal.line(format_args!("\nError: Executing share group command failed due to {message}"));
            Ok(0)
        }
        Err(Failed::Exit(message)) => {
            terminal.error(message);
            Ok(crate::FAILED)
        }
    }
}

async fn act(client: &Client, parsed: &Parsed, terminal: &mut Terminal) -> Result<(), Failed> {
    if parsed.has(LIST) {
        list(client, parsed, terminal).await
    } else if parsed.has(DESCRIBE) {
        describe(client, parsed, terminal).await
    } else if parsed.has(DELETE) {
        delete(client, parsed, terminal).await
    } else if parsed.has(RESET_OFFSETS) {
        reset_offsets(client, parsed, terminal).await
    } else {
        delete_offsets(client, parsed, terminal).await
    }
}

async fn all(client: &Client, states: &[String]) -> Result<Vec<Listing>, Fault> {
    cluster::list(client, states, &["Share".to_owned()]).await
}

async fn list(client: &Client, parsed: &Parsed, terminal: &mut Terminal) -> Result<(), Failed> {
    if !parsed.has(STATE) {
        let found = all(client, &[]).await.map_err(wrapped_cause("listGroups"))?;
        found.iter().for_each(|group| terminal.line(&group.group_id));
        return Ok(());
    }
    const VALID: [&str; 3] = ["Dead", "Empty", "Stable"];
    let states = states::parse(parsed.value(STATE)?.unwrap_or_default(), &VALID)?;
    let found = all(client, &states).await.map_err(cause("listGroups"))?;
    states::print(&found, terminal);
    Ok(())
}

async fn group(client: &Client, group_id: &str) -> Result<DescribedGroup, Fault> {
    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![GroupId(text(group_id))]);
    let code = |answer: &kafka_protocol::messages::ShareGroupDescribeResponse| {
        answer.groups.first().map_or(0, |group| group.error_code)
    };
    let answer = ask(client, group_id, &request, i16::MAX, code).await?;
    let Some(group) = answer.groups.into_iter().next() else {
        return Err(Fault::thrown(format!("the coordinator's answer does not contain group {group_id}")));
    };
    ServerError::check(group.error_code, group.error_message.as_deref())?;
    Ok(group)
}

/// The group's position in each partition, or why it cannot be read.
async fn offsets(client: &Client, group_id: &str) -> Result<BTreeMap<Partition, OffsetOfPartition>, Fault> {
    let wanted = OffsetsOfGroupRequest { group_id: group_id.to_owned(), topics: None };
    let request = DescribeShareGroupOffsetsRequest { groups: vec![wanted] };
    let answer =
        ask(client, group_id, &request, i16::MAX, |answer| answer.groups.first().map_or(0, |group| group.error_code))
            .await?;
    let mut offsets = BTreeMap::new();
    for group in answer.groups {
        ServerError::check(group.error_code, group.error_message.as_deref())?;
        for topic in group.topics {
            for partition in topic.partitions {
                offsets.insert((topic.topic_name.clone(), partition.partition_index), partition);
            }
        }
    }
    Ok(offsets)
}

async fn describe(client: &Client, parsed: &Parsed, terminal: &mut Terminal) -> Result<(), Failed> {
    let ids: BTreeSet<String> = if parsed.has(ALL_GROUPS) {
        let found = all(client, &[]).await.map_err(wrapped_cause("listGroups"))?;
        found.into_iter().map(|group| group.group_id).collect()
    } else {
        parsed.all(GROUP).into_iter().map(str::to_owned).collect()
    };
    let mut groups = BTreeMap::new();
    for group_id in ids {
        let described = group(client, &group_id).await.map_err(cause("describeShareGroups"))?;
        groups.insert(group_id, described);
    }
    let verbose = parsed.has(VERBOSE);
    for (group_id, group) in &groups {
        if parsed.has(MEMBERS) {
            members(group_id, group, verbose, terminal);
        } else if parsed.has(STATE) {
            let coordinator = coordinator(client, group_id).await?;
            state(group_id, group, &coordinator, verbose, terminal);
        } else {
            let mut offsets = offsets(client, group_id).await.map_err(wrapped_cause("listShareGroupOffsets"))?;
            offsets.retain(|_, partition| partition.error_code == 0);
            positions(group_id, &offsets, verbose, terminal);
        }
    }
    Ok(())
}

/// Each line begins with a line break, as in Kafka's tool.
fn table(widths: &[usize], rows: &[Vec<String>], terminal: &mut Terminal) {
    for cells in rows {
        let cells: Vec<&str> = cells.iter().map(String::as_str).collect();
        terminal.print(format_args!("\n{}", row(widths, &cells)));
    }
    terminal.line("");
}

fn cells(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

fn positions(group_id: &str, offsets: &BTreeMap<Partition, OffsetOfPartition>, verbose: bool, terminal: &mut Terminal) {
    if offsets.is_empty() {
        terminal.line(format_args!("\nShare group '{group_id}' has no offset information."));
        return;
    }
    let mut widths =
        vec![widest(15, [group_id].into_iter()), widest(15, offsets.keys().map(|(topic, _)| topic.as_str())), 10, 13];
    widths.extend(verbose.then_some(13));
    let mut header = cells(&["GROUP", "TOPIC", "PARTITION"]);
    header.extend(verbose.then(|| "LEADER-EPOCH".to_owned()));
    header.extend(cells(&["START-OFFSET", "LAG"]));
    let mut rows = vec![header];
    let known = |number: i64| if number < 0 { "-".to_owned() } else { number.to_string() };
    for ((topic, partition), position) in offsets {
        let mut row = vec![group_id.to_owned(), topic.clone(), partition.to_string()];
        row.extend(verbose.then(|| known(position.leader_epoch.into())));
        row.extend([known(position.start_offset), known(position.lag)]);
        rows.push(row);
    }
    table(&widths, &rows, terminal);
}

/// Says what the table does not say. `false` if the group does not exist.
fn introduces(group_id: &str, state: &str, terminal: &mut Terminal) -> bool {
    match state {
        "Dead" => terminal.line(format_args!("\nError: Share group '{group_id}' does not exist.")),
        "Empty" => terminal.error(format_args!("\nShare group '{group_id}' has no active members.")),
        _ => {}
    }
    state != "Dead"
}

fn state(group_id: &str, group: &DescribedGroup, coordinator: &str, verbose: bool, terminal: &mut Terminal) {
    introduces(group_id, &group.group_state, terminal);
    let mut widths = vec![widest(15, [group_id].into_iter()), widest(25, [coordinator].into_iter()), 15];
    let mut header = cells(&["GROUP", "COORDINATOR (ID)", "STATE"]);
    let mut line = cells(&[group_id, coordinator, &group.group_state]);
    if verbose {
        widths.extend([12, 17]);
        header.extend(cells(&["GROUP-EPOCH", "ASSIGNMENT-EPOCH"]));
        line.extend([group.group_epoch.to_string(), group.assignment_epoch.to_string()]);
    }
    header.push("#MEMBERS".to_owned());
    line.push(group.members.len().to_string());
    table(&widths, &[header, line], terminal);
}

fn members(group_id: &str, group: &DescribedGroup, verbose: bool, terminal: &mut Terminal) {
    if !introduces(group_id, &group.group_state, terminal) || group.members.is_empty() {
        return;
    }
    let mut members: Vec<_> = group.members.iter().collect();
    members.sort_by(|a, b| a.member_id.cmp(&b.member_id));
    let mut widths = vec![
        widest(15, [group_id].into_iter()),
        widest(15, members.iter().map(|member| member.member_id.as_str())),
        widest(15, members.iter().map(|member| member.client_host.as_str())),
        widest(15, members.iter().map(|member| member.client_id.as_str())),
        12,
    ];
    let mut header = cells(&["GROUP", "CONSUMER-ID", "HOST", "CLIENT-ID", "#PARTITIONS"]);
    if verbose {
        widths.push(13);
        header.push("MEMBER-EPOCH".to_owned());
    }
    header.push("ASSIGNMENT".to_owned());
    let mut rows = vec![header];
    for member in members {
        let mut topics: Vec<String> = Vec::new();
        for topic in &member.assignment.topic_partitions {
            let partitions: BTreeSet<i32> = topic.partitions.iter().copied().collect();
            let partitions: Vec<String> = partitions.iter().map(i32::to_string).collect();
            topics.push(format!("{}:{}", topic.topic_name.as_str(), partitions.join(",")));
        }
        topics.sort_unstable();
        let count: usize = member.assignment.topic_partitions.iter().map(|topic| topic.partitions.len()).sum();
        let mut row = cells(&[group_id, &member.member_id, &member.client_host, &member.client_id, &count.to_string()]);
        row.extend(verbose.then(|| member.member_epoch.to_string()));
        row.push(topics.join(";"));
        rows.push(row);
    }
    table(&widths, &rows, terminal);
}

async fn delete(client: &Client, parsed: &Parsed, terminal: &mut Terminal) -> Result<(), Failed> {
    let known = all(client, &[]).await.map_err(wrapped_cause("listGroups"))?;
    let ids: BTreeSet<String> = match parsed.has(ALL_GROUPS) {
        true => known.iter().map(|group| group.group_id.clone()).collect(),
        false => parsed.all(GROUP).into_iter().map(str::to_owned).collect(),
    };
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    for group_id in ids {
        let state = known.iter().find(|group| group.group_id == group_id).map(|group| group.state.as_str());
        let refused = match state {
            None => Some(format!(
                "org.apache.kafka.common.errors.GroupIdNotFoundException: Group '{group_id}' is not a share group."
            )),
            Some("Dead") => {
                Some(format!("java.lang.IllegalStateException: Share group '{group_id}' group state is DEAD."))
            }
            Some("Empty") => {
                cluster::delete(client, &group_id).await.err().map(|fault| fault.message_as_cause("deleteShareGroups"))
            }
            Some(_) => Some(format!(
                "org.apache.kafka.common.errors.GroupNotEmptyException: Share group '{group_id}' is not EMPTY."
            )),
        };
        match refused {
            None => deleted.push(group_id),
            Some(error) => failed.push((group_id, error)),
        }
    }
    let deleted = java::hash_map_order(deleted, java::HASH_MAP_BUCKETS, |group| java::hash(group));
    let failed = java::hash_map_order(failed, java::HASH_MAP_BUCKETS, |(group, _)| java::hash(group));
    let quoted = deleted.iter().map(|group| format!("'{group}'")).collect::<Vec<_>>().join(", ");
    if failed.is_empty() {
        terminal.line(format_args!("Deletion of requested share groups ({quoted}) was successful."));
        return Ok(());
    }
    terminal.line("\nError: Deletion of some share groups failed:");
    for (group, error) in failed {
        terminal.line(format_args!("* Group '{group}' could not be deleted due to: {error}"));
    }
    if !deleted.is_empty() {
        terminal.line(format_args!("\nThese share groups were deleted successfully: {quoted}"));
    }
    Ok(())
}

async fn delete_offsets(client: &Client, parsed: &Parsed, terminal: &mut Terminal) -> Result<(), Failed> {
    let group_id = parsed.value(GROUP)?.unwrap_or_default();
    let topics: BTreeSet<&str> = parsed.all(TOPIC).into_iter().collect();
    let of = |topic: &&str| DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(*topic));
    let request = DeleteShareGroupOffsetsRequest::default()
        .with_group_id(GroupId(text(group_id)))
        .with_topics(topics.iter().map(of).collect());
    let answer = ask(client, group_id, &request, i16::MAX, |answer| answer.error_code)
        .await
        .map_err(cause("deleteShareGroupOffsets"))?;
    let whole = ServerError::from_code(answer.error_code, answer.error_message.as_deref());
    let outcome = |topic: &&str| {
        let found = answer.responses.iter().find(|of| of.topic_name.as_str() == *topic);
        found.and_then(|of| ServerError::from_code(of.error_code, of.error_message.as_deref()))
    };
    let outcomes: Vec<(&str, Option<ServerError>)> =
        topics.iter().map(|topic| (*topic, whole.clone().or_else(|| outcome(topic)))).collect();
    match outcomes.iter().find_map(|(_, error)| error.as_ref()) {
        None => {}
        Some(error) => match error.code {
            InvalidGroupId | GroupIdNotFound | GroupAuthorizationFailed | NonEmptyGroup => {
                terminal.line(format_args!("\nError: {error}"));
            }
            TopicAuthorizationFailed | UnknownTopicOrPartition => {}
            _ => terminal.line(format_args!("\nError: Encounter some unknown error: {}", error.as_cause())),
        },
    }
    let mut rows = vec![cells(&["TOPIC", "STATUS"])];
    for (topic, error) in &outcomes {
        let status = error.as_ref().map_or_else(|| "Successful".to_owned(), |error| format!("Error: {error}"));
        rows.push(vec![(*topic).to_owned(), status]);
    }
    table(&[widest(15, topics.into_iter())], &rows, terminal);
    Ok(())
}

async fn reset_offsets(client: &Client, parsed: &Parsed, terminal: &mut Terminal) -> Result<(), Failed> {
    let group_id = parsed.value(GROUP)?.unwrap_or_default();
    match group(client, group_id).await {
        Ok(group) if !["Empty", "Dead"].contains(&group.group_state.as_str()) => {
            return Err(Failed::Exit(format!("Share group '{group_id}' is not empty.")));
        }
        Ok(_) => {}
        Err(fault) if fault.server_code() == Some(GroupIdNotFound) => {}
        Err(fault) => return Err(Failed::Exit(fault.message("describeShareGroups"))),
    }
    let partitions: BTreeSet<Partition> = match (parsed.has(TOPIC), parsed.has(ALL_TOPICS)) {
        (true, _) => reset::named_partitions(client, &parsed.all(TOPIC)).await?,
        (false, true) => offsets(client, group_id).await?.into_keys().collect(),
        // The file names them.
        (false, false) => BTreeSet::new(),
    };
    reset::check_there(client, &partitions).await?;
    let new = match parsed.has(TO_CURRENT) {
        true => current(client, group_id, partitions).await?,
        false => reset::offsets(client, parsed, terminal, group_id, &partitions).await?,
    };
    if parsed.has(EXECUTE) {
        alter(client, group_id, &new).await?;
    }
    let plan = Plan::from([(group_id.to_owned(), new)]);
    match parsed.has(EXPORT) {
        true => terminal.line(write_csv(&plan, true)),
        false => show::plan(&plan, terminal),
    }
    Ok(())
}

/// The group's positions. Partitions without one continue at their end.
async fn current(
    client: &Client,
    group_id: &str,
    partitions: BTreeSet<Partition>,
) -> Result<BTreeMap<Partition, i64>, Failed> {
    let known = offsets(client, group_id).await?;
    // An unreadable position must not count as none.
    for offset in partitions.iter().filter_map(|partition| known.get(partition)) {
        ServerError::check(offset.error_code, offset.error_message.as_deref()).map_err(Fault::from)?;
    }

    let position = |partition: &Partition| known.get(partition).map(|of| of.start_offset).filter(|offset| *offset >= 0);
    let (with, without): (BTreeSet<_>, BTreeSet<_>) =
        partitions.into_iter().partition(|partition| position(partition).is_some());
    let mut current = cluster::offsets(client, &without, LATEST).await?;
    current.extend(with.into_iter().filter_map(|partition| Some((partition.clone(), position(&partition)?))));
    Ok(current)
}

async fn alter(client: &Client, group_id: &str, offsets: &BTreeMap<Partition, i64>) -> Result<(), Fault> {
    let mut topics: BTreeMap<&str, Vec<AlterShareGroupOffsetsRequestPartition>> = BTreeMap::new();
    for ((topic, partition), offset) in offsets {
        let of = AlterShareGroupOffsetsRequestPartition::default();
        topics.entry(topic).or_default().push(of.with_partition_index(*partition).with_start_offset(*offset));
    }
    let topics = topics.into_iter().map(|(topic, partitions)| {
        AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(topic)).with_partitions(partitions)
    });
    let request =
        AlterShareGroupOffsetsRequest::default().with_group_id(GroupId(text(group_id))).with_topics(topics.collect());
    let answer = ask(client, group_id, &request, i16::MAX, |answer| answer.error_code).await?;
    ServerError::check(answer.error_code, answer.error_message.as_deref())?;
    for of in answer.responses.iter().flat_map(|topic| &topic.partitions) {
        ServerError::check(of.error_code, of.error_message.as_deref())?;
    }
    Ok(())
}
