//! `kafka-streams-groups`: lists, describes and deletes streams groups, and deletes or resets their offsets (KIP-1071).

use kafka_protocol::ResponseError::UnknownTopicOrPartition;
use std::collections::{BTreeMap, BTreeSet};

use crate::client::offsets::{EARLIEST, LATEST, Partition};
use crate::client::{Client, ServerError};
use crate::common::connect::{BOOTSTRAP_SERVER, COMMAND_CONFIG};
use crate::common::java;
use crate::grammar::options::{Grammar, Kind, Opt, Parsed};
use crate::groups::consumer_groups::cluster::{self, Listing, ask, coordinator};
use crate::groups::consumer_groups::plan::{Plan, write_csv};
use crate::groups::consumer_groups::show::{self, row, widest};
use crate::groups::consumer_groups::{
    BY_DURATION, DRY_RUN, EXECUTE, EXPORT, FROM_FILE, Failed, OFFSETS, SHIFT_BY, TIMEOUT, TO_CURRENT, TO_DATETIME,
    TO_EARLIEST, TO_LATEST, TO_OFFSET, VERBOSE, cause, delete_offsets_of, open_client, reset, wrapped_cause,
};
use crate::groups::states;
use crate::protocol::streams::{
    Assignment, DescribedGroup, DescribedSubtopology, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
    TaskIds,
};
use crate::types::topic_name::is_repartition_topic;
use crate::{Fault, Terminal, Tool, block_on};

const GROUP: Opt = Opt::value(
    "group",
    "group id",
    Kind::Text,
    "The group, which is the application's application.id. Can be given several times.",
);
const INPUT_TOPIC: Opt = Opt::value(
    "input-topic",
    "topic",
    Kind::Text,
    "Reset or delete the offsets of this topic. To reset only some partitions: topic:0,1,2. Can be given several times.",
);
const ALL_INPUT_TOPICS: Opt =
    Opt::flag("all-input-topics", "Reset or delete the offsets of all topics that the application reads.");
const LIST: Opt = Opt::flag("list", "List all streams groups.");
const DESCRIBE: Opt = Opt::flag("describe", "Describe a group: its offsets and lag, its members, or its state.");
const ALL_GROUPS: Opt = Opt::flag("all-groups", "Use all streams groups.");
const DELETE: Opt = Opt::flag("delete", "Delete groups with all their offsets.");
const DELETE_OFFSETS: Opt = Opt::flag("delete-offsets", "Delete a group's offsets for topics.");
const RESET_OFFSETS: Opt = Opt::flag(
    "reset-offsets",
    "Set a group's offsets; no instance of the application may run. Needs --dry-run or --execute; --all-input-topics or --input-topic (but with \
     --from-file); and one of --to-datetime, --by-duration, --to-earliest, --to-latest, --shift-by, --from-file, --to-current, --to-offset. \
     --export shows the result as CSV.",
);
const MEMBERS: Opt = Opt::flag("members", "Describe the group's members and their tasks.");
const TOPOLOGY: Opt = Opt::flag("topology", "Describe the topology that a plugin of the broker has stored.");
const STATE: Opt = Opt::optional(
    "state",
    "String",
    Kind::Text,
    "With --describe: show the group's state. With --list: show the states, or only groups in these states: --state stable,empty.",
);
const DELETE_INTERNAL_TOPIC: Opt = Opt::value(
    "delete-internal-topic",
    "String",
    Kind::Text,
    "With --reset-offsets --execute: delete this internal topic of the application.",
);
const DELETE_ALL_INTERNAL_TOPICS: Opt = Opt::flag(
    "delete-all-internal-topics",
    "With --delete, or --reset-offsets --execute: delete all internal topics of the application.",
);

pub(crate) static TOOL: Tool = Tool {
    name: "kafka-streams-groups",
    about: "This tool helps to list, describe, delete and manage the offsets of streams groups.",
    grammar: Grammar::Jopt(&[
        BOOTSTRAP_SERVER,
        GROUP,
        INPUT_TOPIC,
        ALL_INPUT_TOPICS,
        LIST,
        DESCRIBE,
        ALL_GROUPS,
        DELETE,
        DELETE_OFFSETS,
        TIMEOUT,
        COMMAND_CONFIG,
        STATE,
        MEMBERS,
        OFFSETS,
        TOPOLOGY,
        RESET_OFFSETS,
        TO_OFFSET,
        FROM_FILE,
        TO_DATETIME,
        BY_DURATION,
        TO_EARLIEST,
        TO_LATEST,
        TO_CURRENT,
        SHIFT_BY,
        DELETE_INTERNAL_TOPIC,
        DELETE_ALL_INTERNAL_TOPICS,
        VERBOSE,
        DRY_RUN,
        EXECUTE,
        EXPORT,
    ]),
    run,
};

const ACTIONS: [Opt; 5] = [LIST, DESCRIBE, RESET_OFFSETS, DELETE, DELETE_OFFSETS];
const SCENARIOS: [Opt; 8] =
    [TO_OFFSET, SHIFT_BY, TO_DATETIME, BY_DURATION, TO_EARLIEST, TO_LATEST, TO_CURRENT, FROM_FILE];

/// In the order of their names.
fn listed(options: &[Opt]) -> String {
    let mut names: Vec<String> = options.iter().map(Opt::to_string).collect();
    names.sort_unstable();
    names.join(", ")
}

fn check(parsed: &Parsed) -> Result<(), Fault> {
    let has = |option: Opt| parsed.has(option);
    for (option, needs) in [
        (STATE, &[LIST, DESCRIBE][..]),
        (MEMBERS, &[DESCRIBE]),
        (OFFSETS, &[DESCRIBE]),
        (TOPOLOGY, &[DESCRIBE]),
        (VERBOSE, &[DESCRIBE]),
    ] {
        parsed.check_available(option, needs)?;
    }
    parsed.check_required(&[BOOTSTRAP_SERVER])?;
    let usage = |message: String| Err(Fault::usage(message));
    let (named, either) = (has(GROUP) || has(ALL_GROUPS), listed(&[GROUP, ALL_GROUPS]));
    if has(DESCRIBE) {
        if !named {
            return usage(format!("Option {DESCRIBE} takes one of these options: {either}"));
        }
        let views = [MEMBERS, OFFSETS, STATE, TOPOLOGY];
        if views.iter().filter(|option| has(**option)).count() > 1 {
            return usage(format!("Option {DESCRIBE} takes at most one of these options: {}", listed(&views)));
        }
        if parsed.value(STATE)?.is_some() {
            return usage(format!("Option {DESCRIBE} does not take a value for {STATE}"));
        }
    }
    if has(DELETE) {
        if !named {
            return usage(format!("Option {DELETE} takes one of these options: {either}"));
        }
        if has(INPUT_TOPIC) || has(ALL_INPUT_TOPICS) {
            return usage("Kafka Streams does not support topic-specific offset deletion from a streams group.".into());
        }
    }
    if has(DELETE_OFFSETS) {
        let topics = [INPUT_TOPIC, ALL_INPUT_TOPICS];
        if !has(GROUP) || !topics.iter().any(|option| has(*option)) {
            return usage(format!(
                "Option {DELETE_OFFSETS} takes the {GROUP} and one of these options: {}",
                listed(&topics)
            ));
        }
        let groups = parsed.all(GROUP);
        if groups.len() > 1 {
            return usage(format!(
                "Option {DELETE_OFFSETS} supports only one {GROUP} at a time, but found: [{}]",
                groups.join(", ")
            ));
        }
    }
    if has(RESET_OFFSETS) {
        check_reset(parsed, named, &either)?;
    }
    check_internal_topics(parsed)?;
    if (has(DRY_RUN) || has(EXECUTE)) && !has(RESET_OFFSETS) {
        return usage(format!("Only Option {RESET_OFFSETS} accepts {EXECUTE} or {DRY_RUN}"));
    }
    parsed.check_invalid(LIST, &[MEMBERS, OFFSETS, TOPOLOGY])?;
    parsed.check_invalid(GROUP, &[ALL_GROUPS])?;
    parsed.check_invalid(GROUP, &[LIST])?;
    parsed.check_invalid(INPUT_TOPIC, &[LIST, DESCRIBE, DELETE])
}

fn check_reset(parsed: &Parsed, named: bool, either: &str) -> Result<(), Fault> {
    let wrong = match (parsed.has(DRY_RUN), parsed.has(EXECUTE)) {
        (true, true) => Some(format!("only accepts one of {EXECUTE} and {DRY_RUN}")),
        (false, false) => Some(format!("takes the option: {EXECUTE} or {DRY_RUN}")),
        _ if !named => Some(format!("takes one of these options: {either}")),
        _ => None,
    };
    if let Some(wrong) = wrong {
        return Err(Fault::usage(format!("Option {RESET_OFFSETS} {wrong}")));
    }
    parsed.check_exclusive(&SCENARIOS)
}

fn check_internal_topics(parsed: &Parsed) -> Result<(), Fault> {
    let has = |option: Opt| parsed.has(option);
    let wrong = if has(DELETE_ALL_INTERNAL_TOPICS) {
        if !has(RESET_OFFSETS) && !has(DELETE) {
            Some(format!(
                "{DELETE_ALL_INTERNAL_TOPICS} takes one of these options: {}",
                listed(&[RESET_OFFSETS, DELETE])
            ))
        } else if has(RESET_OFFSETS) && !has(EXECUTE) {
            Some(format!("{DELETE_ALL_INTERNAL_TOPICS} takes {EXECUTE} when {RESET_OFFSETS} is used."))
        } else {
            None
        }
    } else if has(DELETE_INTERNAL_TOPIC) && !(has(RESET_OFFSETS) && has(EXECUTE)) {
        Some(format!("{DELETE_INTERNAL_TOPIC} takes {RESET_OFFSETS} when {EXECUTE} is used."))
    } else {
        None
    };
    wrong.map_or(Ok(()), |wrong| Err(Fault::usage(format!("Option {wrong}"))))
}

fn run(parsed: &Parsed, terminal: &mut Terminal) -> Result<u8, Fault> {
    check(parsed)?;
    if ACTIONS.iter().filter(|action| parsed.has(**action)).count() != 1 {
        return Err(Fault::usage(
            "Command must include exactly one action: --list, --describe, --delete, --reset-offsets, or --delete-offsets.",
        ));
    }
    let client = open_client(parsed, terminal)?;
    match block_on(async { Ok(act(&client, parsed, terminal).await) })? {
        Ok(code) => Ok(code),
        Err(Failed::Usage(message)) => Err(Fault::usage(message)),
        Err(Failed::Operation(message) | Failed::Exit(message)) => {
            terminal.line(format_args!("\nError: Executing streams group command failed due to {message}"));
            Ok(crate::FAILED)
        }
    }
}

async fn act(client: &Client, parsed: &Parsed, terminal: &mut Terminal) -> Result<u8, Failed> {
    if parsed.has(DESCRIBE) {
        return describe(client, parsed, terminal).await;
    }
    if parsed.has(LIST) {
        list(client, parsed, terminal).await?;
    } else if parsed.has(DELETE) {
        delete(client, parsed, terminal).await?;
    } else if parsed.has(RESET_OFFSETS) {
        reset_offsets(client, parsed, terminal).await?;
    } else {
        delete_offsets(client, parsed, terminal).await?;
    }
    Ok(0)
}

async fn all(client: &Client, states: &[String]) -> Result<Vec<Listing>, Failed> {
    cluster::list(client, states, &["Streams".to_owned()]).await.map_err(wrapped_cause("listGroups"))
}

/// The groups of the command line.
async fn chosen(client: &Client, parsed: &Parsed) -> Result<BTreeSet<String>, Failed> {
    if parsed.has(ALL_GROUPS) {
        return Ok(all(client, &[]).await?.into_iter().map(|group| group.group_id).collect());
    }
    Ok(parsed.all(GROUP).into_iter().map(str::to_owned).collect())
}

async fn list(client: &Client, parsed: &Parsed, terminal: &mut Terminal) -> Result<(), Failed> {
    if !parsed.has(STATE) {
        all(client, &[]).await?.iter().for_each(|group| terminal.line(&group.group_id));
        return Ok(());
    }
    const VALID: [&str; 6] = ["Empty", "NotReady", "Assigning", "Reconciling", "Stable", "Dead"];
    let states = states::parse(parsed.value(STATE)?.unwrap_or_default(), &VALID)?;
    let found = all(client, &states).await?;
    states::print(&found, terminal);
    Ok(())
}

async fn group(client: &Client, group_id: &str) -> Result<DescribedGroup, Fault> {
    let request = StreamsGroupDescribeRequest { group_ids: vec![group_id.to_owned()], ..Default::default() };
    let code = |answer: &StreamsGroupDescribeResponse| answer.groups.first().map_or(0, |group| group.error_code);
    let answer = ask(client, group_id, &request, i16::MAX, code).await?;
    let Some(group) = answer.groups.into_iter().next() else {
        return Err(Fault::thrown(format!("the coordinator's answer does not contain group {group_id}")));
    };
    ServerError::check(group.error_code, group.error_message.as_deref())?;
    Ok(group)
}

fn subtopologies(group: &DescribedGroup) -> impl Iterator<Item = &DescribedSubtopology> {
    group.topology.iter().flat_map(|topology| &topology.subtopologies).flatten()
}

async fn describe(client: &Client, parsed: &Parsed, terminal: &mut Terminal) -> Result<u8, Failed> {
    let mut code = 0;
    for group_id in chosen(client, parsed).await? {
        let group = group(client, &group_id).await.map_err(cause("describeStreamsGroups"))?;
        let verbose = parsed.has(VERBOSE);
        if parsed.has(TOPOLOGY) {
            // Only a plugin of the broker can store one (KIP-1331).
            terminal.line(format_args!("\nError: No topology description is stored for streams group '{group_id}'."));
            code = crate::FAILED;
        } else if parsed.has(MEMBERS) {
            members(&group, verbose, terminal);
        } else if parsed.has(STATE) {
            // For the other groups, Kafka's tools print two blanks.
            let coordinator = coordinator(client, &group_id).await?.replace("  ", " ");
            state(&group, &coordinator, verbose, terminal);
        } else {
            positions(client, &group, verbose, terminal).await?;
        }
    }
    Ok(code)
}

fn introduce(group: &DescribedGroup, terminal: &mut Terminal) {
    let why = match group.group_state.as_str() {
        "Dead" => "does not exist.",
        "Empty" => "has no active members.",
        _ => return,
    };
    terminal.line(format_args!("\nError: Streams group '{}' {why}", group.group_id));
}

fn state(group: &DescribedGroup, coordinator: &str, verbose: bool, terminal: &mut Terminal) {
    introduce(group, terminal);
    let assignor = group.assignor_name.as_deref().unwrap_or_default();
    let mut widths = vec![
        widest(15, [group.group_id.as_str()].into_iter()),
        widest(25, [coordinator].into_iter()),
        widest(15, [assignor].into_iter()),
        25,
    ];
    let mut header = vec!["GROUP", "COORDINATOR (ID)", "ASSIGNOR", "STATE"];
    let mut cells = vec![group.group_id.as_str(), coordinator, assignor, group.group_state.as_str()];
    let epochs = [group.group_epoch, group.assignment_epoch].map(|epoch| epoch.to_string());
    if verbose {
        widths.extend([15, 25]);
        header.extend(["GROUP-EPOCH", "TARGET-ASSIGNMENT-EPOCH"]);
        cells.extend(epochs.iter().map(String::as_str));
    }
    let count = group.members.len().to_string();
    header.push("#MEMBERS");
    cells.push(&count);
    terminal.line(row(&widths, &header));
    terminal.line(row(&widths, &cells));
}

/// For example `ACTIVE: 0:[0,1]; 1:[0]; `.
fn tasks(role: &str, tasks: &[TaskIds]) -> String {
    if tasks.is_empty() {
        return String::new();
    }
    let of_subtopology = |ids: &TaskIds| {
        let partitions: Vec<String> = ids.partitions.iter().map(i32::to_string).collect();
        format!("{}:[{}]; ", ids.subtopology_id, partitions.join(","))
    };
    format!("{role}: {}", tasks.iter().map(of_subtopology).collect::<String>())
}

fn assignment(prefix: &str, assigned: &Assignment) -> String {
    let Assignment { active_tasks, standby_tasks, warmup_tasks } = assigned;
    [("ACTIVE", active_tasks), ("STANDBY", standby_tasks), ("WARMUP", warmup_tasks)]
        .map(|(role, ids)| tasks(&format!("{prefix}{role}"), ids))
        .concat()
}

fn members(group: &DescribedGroup, verbose: bool, terminal: &mut Terminal) {
    if group.group_state == "Dead" || group.members.is_empty() {
        return;
    }
    introduce(group, terminal);
    let group_width = widest(15, [group.group_id.as_str()].into_iter());
    let member_width = widest(15, group.members.iter().map(|member| member.member_id.as_str()));
    let process_width = widest(15, group.members.iter().map(|member| member.process_id.as_str()));
    let client_width = widest(15, group.members.iter().map(|member| member.client_id.as_str()));
    if !verbose {
        let widths = [group_width, member_width, process_width, client_width];
        terminal.line(row(&widths, &["GROUP", "MEMBER", "PROCESS", "CLIENT-ID", "ASSIGNMENTS"]));
        for member in &group.members {
            let assigned = assignment("", &member.assignment);
            let cells = [&group.group_id, &member.member_id, &member.process_id, &member.client_id, &assigned];
            terminal.line(row(&widths, &cells.map(String::as_str)));
        }
        return;
    }
    let topology_epoch = group.topology.as_ref().map_or(0, |topology| topology.epoch).to_string();
    let target_epoch = group.assignment_epoch.to_string();
    let mut line = |cells: [&str; 9]| {
        let [group, target, topology, member, protocol, epoch, process, client, assigned] = cells;
        // As in Kafka's tool, there is no blank before the member.
        terminal.line(format_args!(
            "{group:group_width$} {target:25} {topology:15}{member:member_width$} {protocol:15} {epoch:15} {process:process_width$} {client:client_width$} {assigned}"
        ));
    };
    line([
        "GROUP",
        "TARGET-ASSIGNMENT-EPOCH",
        "TOPOLOGY-EPOCH",
        "MEMBER",
        "MEMBER-PROTOCOL",
        "MEMBER-EPOCH",
        "PROCESS",
        "CLIENT-ID",
        "ASSIGNMENTS",
    ]);
    for member in &group.members {
        let assigned = assignment("", &member.assignment) + &assignment("TARGET-", &member.target_assignment);
        let epoch = member.member_epoch.to_string();
        line([
            &group.group_id,
            &target_epoch,
            &topology_epoch,
            &member.member_id,
            "streams",
            &epoch,
            &member.process_id,
            &member.client_id,
            &assigned,
        ]);
    }
}

/// The partitions that members read.
fn read_partitions(group: &DescribedGroup) -> BTreeSet<Partition> {
    let mut partitions = BTreeSet::new();
    for ids in group.members.iter().flat_map(|member| &member.assignment.active_tasks) {
        for of_id in subtopologies(group).filter(|of_id| of_id.subtopology_id == ids.subtopology_id) {
            let own = of_id.repartition_source_topics.iter().map(|topic| &topic.name);
            for topic in of_id.source_topics.iter().chain(own) {
                partitions.extend(ids.partitions.iter().map(|partition| (topic.clone(), *partition)));
            }
        }
    }
    partitions
}

async fn positions(
    client: &Client,
    group: &DescribedGroup,
    verbose: bool,
    terminal: &mut Terminal,
) -> Result<(), Failed> {
    if group.group_state == "Dead" || group.members.is_empty() {
        return Ok(());
    }
    introduce(group, terminal);
    let partitions = read_partitions(group);
    let first = cluster::offsets(client, &partitions, EARLIEST).await?;
    let end = cluster::offsets(client, &partitions, LATEST).await?;
    let committed =
        cluster::committed(client, &group.group_id).await.map_err(wrapped_cause("listStreamsGroupOffsets"))?;
    let mut widths = vec![
        widest(15, [group.group_id.as_str()].into_iter()),
        widest(15, partitions.iter().map(|(topic, _)| topic.as_str())),
        10,
    ];
    let mut header = vec!["GROUP", "TOPIC", "PARTITION"];
    if verbose {
        widths.extend([15, 15, 15, 15]);
        header.extend(["CURRENT-OFFSET", "LEADER-EPOCH", "LOG-END-OFFSET"]);
    }
    header.push("OFFSET-LAG");
    terminal.line(row(&widths, &header));
    for (partition, end) in end {
        let position = committed.get(&partition);
        let begin = position.map_or_else(|| first.get(&partition).copied().unwrap_or(end), |position| position.offset);
        let mut cells = vec![group.group_id.clone(), partition.0.clone(), partition.1.to_string()];
        if verbose {
            let or_missing = |number: Option<i64>| number.map_or_else(|| "-".to_owned(), |number| number.to_string());
            cells.push(or_missing(position.map(|position| position.offset)));
            cells.push(or_missing(
                position.map(|position| i64::from(position.leader_epoch)).filter(|epoch| *epoch >= 0),
            ));
            cells.push(end.to_string());
        }
        cells.push((end - begin).to_string());
        terminal.line(row(&widths, &cells.iter().map(String::as_str).collect::<Vec<_>>()));
    }
    Ok(())
}

/// The application's internal topics, by their names.
fn internal_topics(group: &DescribedGroup, terminal: &mut Terminal) -> Vec<String> {
    let is_source = |topic: &str| subtopologies(group).any(|of_id| of_id.source_topics.iter().any(|one| one == topic));
    let is_internal = |topic: &str| {
        topic.starts_with(&format!("{}-", group.group_id))
            && (topic.ends_with("-changelog") || is_repartition_topic(topic))
    };
    let mut internal = Vec::new();
    for of_id in subtopologies(group) {
        for topic in of_id.repartition_source_topics.iter().chain(&of_id.state_changelog_topics) {
            if is_source(&topic.name) {
                continue;
            }
            if is_internal(&topic.name) {
                internal.push(topic.name.clone());
            } else {
                terminal.line(format_args!(
                    "\nError: The internal topic '{}' is not inferred as internal and thus will not be deleted with the group '{}'.",
                    topic.name, group.group_id
                ));
            }
        }
    }
    internal
}

async fn delete(client: &Client, parsed: &Parsed, terminal: &mut Terminal) -> Result<(), Failed> {
    let ids = chosen(client, parsed).await?;
    let known = all(client, &[]).await?;
    let (mut deleted, mut failed, mut internal) = (Vec::new(), Vec::new(), BTreeMap::new());
    for group_id in ids {
        let state = known.iter().find(|group| group.group_id == group_id).map(|group| group.state.as_str());
        let refused = match state {
            None => Some(format!(
                "java.lang.IllegalArgumentException: Group '{group_id}' does not exist or is not a streams group."
            )),
            Some("Dead") => {
                Some(format!("java.lang.IllegalStateException: Streams group '{group_id}' group state is DEAD."))
            }
            Some("Empty") => {
                if parsed.has(DELETE_ALL_INTERNAL_TOPICS) {
                    let described = group(client, &group_id).await.map_err(cause("describeStreamsGroups"))?;
                    let topics = internal_topics(&described, terminal);
                    if !topics.is_empty() {
                        internal.insert(group_id.clone(), topics);
                    }
                }
                cluster::delete(client, &group_id)
                    .await
                    .err()
                    .map(|fault| fault.message_as_cause("deleteStreamsGroups"))
            }
            Some(_) => Some(format!(
                "org.apache.kafka.common.errors.GroupNotEmptyException: Streams group '{group_id}' is not EMPTY."
            )),
        };
        match refused {
            None => deleted.push(group_id),
            Some(error) => failed.push((group_id, error)),
        }
    }
    let deleted = java::hash_map_order(deleted, java::HASH_MAP_BUCKETS, |group| java::hash(group));
    let failed = java::hash_map_order(failed, java::HASH_MAP_BUCKETS, |(group, _)| java::hash(group));
    let quoted = format!("'{}'", deleted.join("', '"));
    if failed.is_empty() {
        terminal.line(format_args!("Deletion of requested streams groups ({quoted}) was successful."));
    } else {
        terminal.line("\nError: Deletion of some streams groups failed:");
        for (group, error) in failed {
            terminal.line(format_args!("* Group '{group}' could not be deleted due to: {error}"));
        }
        if !deleted.is_empty() {
            terminal.line(format_args!("\nThese streams groups were deleted successfully: {quoted}."));
        }
    }
    internal.retain(|group_id, _| deleted.contains(group_id));
    if internal.is_empty() {
        return Ok(());
    }
    let mut faults = Vec::new();
    for (group_id, topics) in &internal {
        if let Err(fault) = crate::admin::topics::delete_named(client, topics).await {
            faults.push((group_id, fault.message_as_cause("deleteTopics")));
        }
    }
    if faults.is_empty() {
        let groups = internal.keys().cloned().collect::<Vec<_>>().join("', '");
        terminal.line(format_args!(
            "Deletion of associated internal topics of the streams groups ('{groups}') was successful."
        ));
        return Ok(());
    }
    terminal.line("Deletion of some associated internal topics failed:");
    for (group, error) in faults {
        terminal.line(format_args!(
            "* Internal topics of the streams group '{group}' could not be deleted due to: {error}"
        ));
    }
    Ok(())
}

/// The application's input topics: those that it does not write itself.
fn is_input(group: &DescribedGroup, topic: &str) -> bool {
    subtopologies(group).any(|of_id| of_id.source_topics.iter().any(|source| source == topic))
}

async fn input_partitions(client: &Client, group: &DescribedGroup) -> Result<BTreeSet<Partition>, Failed> {
    let committed =
        cluster::committed(client, &group.group_id).await.map_err(wrapped_cause("listStreamsGroupOffsets"))?;
    Ok(committed.into_keys().filter(|(topic, _)| is_input(group, topic)).collect())
}

async fn delete_offsets(client: &Client, parsed: &Parsed, terminal: &mut Terminal) -> Result<(), Failed> {
    let group_id = parsed.value(GROUP)?.unwrap_or_default();
    let topics: Vec<String> = if parsed.has(ALL_INPUT_TOPICS) {
        let group = group(client, group_id).await.map_err(wrapped_cause("describeStreamsGroups"))?;
        let partitions = input_partitions(client, &group).await?;
        partitions.into_iter().map(|(topic, partition)| format!("{topic}:{partition}")).collect()
    } else {
        parsed.all(INPUT_TOPIC).into_iter().map(str::to_owned).collect()
    };
    let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
    delete_offsets_of(client, group_id, &topics, "deleteStreamsGroupOffsets").await?.tell(group_id, terminal);
    Ok(())
}

async fn reset_offsets(client: &Client, parsed: &Parsed, terminal: &mut Terminal) -> Result<(), Failed> {
    let mut plan = Plan::new();
    for group_id in chosen(client, parsed).await? {
        let group = group(client, &group_id).await.map_err(wrapped_cause("describeStreamsGroups"))?;
        if group.group_state != "Empty" {
            terminal.line(format_args!(
                "\nError: Assignments can only be reset if the group '{group_id}' is inactive, but the current state is {}.",
                group.group_state
            ));
            plan.insert(group_id, BTreeMap::new());
            continue;
        }
        let partitions = partitions_to_reset(client, parsed, terminal, &group).await?;
        let offsets = reset::offsets(client, parsed, terminal, &group_id, &partitions).await?;
        if parsed.has(EXECUTE) {
            cluster::commit(client, &group_id, &offsets).await?;
            let internal = if parsed.has(DELETE_ALL_INTERNAL_TOPICS) {
                internal_topics(&group, terminal)
            } else {
                parsed.all(DELETE_INTERNAL_TOPIC).into_iter().map(str::to_owned).collect()
            };
            if !internal.is_empty()
                && let Err(fault) = crate::admin::topics::delete_named(client, &internal).await
            {
                let why = match fault.server_code() {
                    Some(UnknownTopicOrPartition) => "because the topics do not exist.".to_owned(),
                    _ => format!("due to {}", fault.message_as_cause("deleteTopics")),
                };
                terminal.line(format_args!("\nError: Deleting internal topics for group '{group_id}' failed {why}"));
            }
        }
        plan.insert(group_id, offsets);
    }
    match parsed.has(EXPORT) {
        true => terminal.line(write_csv(&plan, parsed.all(GROUP).len() == 1)),
        false => show::plan_in_columns(&plan, &[30, 30, 10, 15], terminal),
    }
    Ok(())
}

async fn partitions_to_reset(
    client: &Client,
    parsed: &Parsed,
    terminal: &mut Terminal,
    group: &DescribedGroup,
) -> Result<BTreeSet<Partition>, Failed> {
    if parsed.has(ALL_INPUT_TOPICS) {
        return input_partitions(client, group).await;
    }
    if !parsed.has(INPUT_TOPIC) {
        if !parsed.has(FROM_FILE) {
            let message = "One of the reset scopes should be defined: --all-input-topics, --input-topic.";
            return Err(Failed::Usage(message.into()));
        }
        return Ok(BTreeSet::new());
    }
    let partitions = reset::named_partitions(client, &parsed.all(INPUT_TOPIC)).await?;
    reset::check_there(client, &partitions).await?;
    let committed =
        cluster::committed(client, &group.group_id).await.map_err(wrapped_cause("listStreamsGroupOffsets"))?;
    if partitions.iter().all(|partition| committed.contains_key(partition)) {
        return Ok(partitions);
    }
    terminal.line(format_args!("\nError: One or more topics are not part of the group '{}'.", group.group_id));
    Ok(BTreeSet::new())
}
