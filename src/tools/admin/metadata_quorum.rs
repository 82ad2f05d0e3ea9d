//! `kafka-metadata-quorum`: shows the state of the metadata quorum.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_raft_voter_request::Listener as AddedListener;
use kafka_protocol::messages::describe_quorum_request::{PartitionData as AskedPartition, TopicData as AskedTopic};
use kafka_protocol::messages::describe_quorum_response::{PartitionData, ReplicaState};
use kafka_protocol::messages::{
    AddRaftVoterRequest, DescribeQuorumRequest, DescribeQuorumResponse, RemoveRaftVoterRequest,
};
use std::path::Path;
use uuid::Uuid;

use crate::admin::cluster::unregister_controller;
use crate::client::admin::{text, topic_name};
use crate::client::{Client, ClientError, ServerError, To};
use crate::common::connect::{self, ARGPARSE_COMMAND_CONFIG};
use crate::common::java;
use crate::common::wait::Wait;
use crate::config::listener::{HostPort, Listener};
use crate::config::{BrokerConfig, Settings, meta_properties};
use crate::grammar::options::{Command, Exclusive, Grammar, Kind, Opt, Parsed};
use crate::types::id::uuid_text;
use crate::types::{Clock, SystemClock};
use crate::{Fault, Terminal, Tool, block_on};

const SERVER: Opt = Opt::value(
    "bootstrap-server",
    "BOOTSTRAP_SERVER",
    Kind::Text,
    "One or more brokers of the cluster, as HOST:PORT, separated by commas.",
);
const CONTROLLER: Opt = Opt::value(
    "bootstrap-controller",
    "BOOTSTRAP_CONTROLLER",
    Kind::Text,
    "One or more controllers of the cluster, as HOST:PORT, separated by commas.",
);
const STATUS: Opt = Opt::flag("status", "Show a summary: leader, epoch, high watermark, voters.");
const REPLICATION: Opt = Opt::flag("replication", "Show the progress of each voter and observer.");
const HUMAN_READABLE: Opt = Opt::flag("human-readable", "Show times as durations until now.");
const DRY_RUN: Opt = Opt::flag("dry-run", "Only show what would happen.");
const UNREGISTER: Opt = Opt::flag("unregister", "Also unregister the controller after its removal from the quorum.");
const CONTROLLER_ID: Opt =
    Opt::value("controller-id", "CONTROLLER_ID", Kind::Integer, "The controller's id.").also(&["i"]).required();
const DIRECTORY_ID: Opt = Opt::value(
    "controller-directory-id",
    "CONTROLLER_DIRECTORY_ID",
    Kind::Text,
    "The id of the controller's directory. Without it, the quorum is asked.",
)
.also(&["d"]);

pub(crate) static TOOL: Tool = Tool {
    name: "kafka-metadata-quorum",
    about: "Shows the state of the metadata quorum.",
    grammar: Grammar::Argparse {
        options: &[ARGPARSE_COMMAND_CONFIG],
        exclusive: &[Exclusive { required: true, options: &[SERVER, CONTROLLER] }],
        commands: &[
            Command {
                name: "describe",
                about: "Show the state of the quorum.",
                options: &[STATUS, REPLICATION, HUMAN_READABLE],
                exclusive: &[],
            },
            Command {
                name: "add-controller",
                about: "Give a vote to the controller whose configuration file is in --command-config.",
                options: &[DRY_RUN],
                exclusive: &[],
            },
            Command {
                name: "remove-controller",
                about: "Remove a controller from the quorum.",
                options: &[CONTROLLER_ID, DIRECTORY_ID, DRY_RUN, UNREGISTER],
                exclusive: &[],
            },
        ],
    },
    run,
};

fn run(parsed: &Parsed, terminal: &mut Terminal) -> Result<u8, Fault> {
    if let Some(path) = parsed.value(ARGPARSE_COMMAND_CONFIG)?
        && !Path::new(path).exists()
    {
        return Err(Fault::thrown(format!("Properties file {path} does not exist.")));
    }
    let mut properties = connect::properties(parsed, ARGPARSE_COMMAND_CONFIG)?;
    connect::set_bootstrap(&mut properties, parsed.value(SERVER)?, parsed.value(CONTROLLER)?)?;
    properties.set_default("client.id", "adminclient-1");
    let client = connect::client(&properties, terminal)?;
    match parsed.command.map_or("", |command| command.name) {
        "describe" => describe(parsed, &client, terminal),
        "remove-controller" => block_on(remove(parsed, &client, terminal)),
        _ if !parsed.has(ARGPARSE_COMMAND_CONFIG) => Err(Fault::thrown(
            "You must supply the configuration file of the controller you are adding when using add-controller.",
        )),
        _ => add(parsed, &client, terminal),
    }
}

fn describe(parsed: &Parsed, client: &Client, terminal: &mut Terminal) -> Result<u8, Fault> {
    match (parsed.has(STATUS), parsed.has(REPLICATION)) {
        (true, true) => {
            Err(Fault::thrown("Only one of --status or --replication should be specified with describe sub-command"))
        }
        (false, true) => block_on(async {
            let answer = ask(client).await?;
            show_replication(partition(&answer)?, parsed.has(HUMAN_READABLE), terminal)?;
            Ok(0)
        }),
        (true, false) if parsed.has(HUMAN_READABLE) => {
            Err(Fault::thrown("The option --human-readable is only supported along with --replication"))
        }
        (true, false) => block_on(async {
            let view = client.retry("describeCluster", async || client.view().await).await;
            let view = view.map_err(|error| Fault::thrown(Fault::from(error).message_as_cause("describeCluster")))?;
            let answer = ask(client).await?;
            show_status(view.cluster_id.as_deref(), &answer, partition(&answer)?, terminal)?;
            Ok(0)
        }),
        (false, false) => {
            Err(Fault::thrown("One of --status or --replication must be specified with describe sub-command"))
        }
    }
}

async fn ask(client: &Client) -> Result<DescribeQuorumResponse, Fault> {
    let topic = AskedTopic::default()
        .with_topic_name(topic_name("__cluster_metadata"))
        .with_partitions(vec![AskedPartition::default().with_partition_index(0)]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    let cause = |fault: Fault| Fault::thrown(fault.message_as_cause("describeMetadataQuorum"));
    let answer = client.send(&To::Controller, &request).await.map_err(|error| cause(error.into()))?;
    ServerError::check(answer.error_code, answer.error_message.as_deref()).map_err(|error| cause(error.into()))?;
    if let Ok(partition) = partition(&answer) {
        let checked = ServerError::check(partition.error_code, partition.error_message.as_deref());
        checked.map_err(|error| cause(error.into()))?;
    }
    Ok(answer)
}

fn partition(answer: &DescribeQuorumResponse) -> Result<&PartitionData, Fault> {
    let found = answer.topics.first().and_then(|topic| topic.partitions.first());
    found.ok_or_else(|| Fault::thrown("The broker's answer does not contain the quorum's partition"))
}

fn leader(quorum: &PartitionData) -> Result<&ReplicaState, Fault> {
    let found = quorum.current_voters.iter().find(|voter| voter.replica_id == quorum.leader_id);
    found.ok_or_else(|| Fault::thrown("No value present"))
}

fn show_status(
    cluster_id: Option<&str>,
    answer: &DescribeQuorumResponse,
    quorum: &PartitionData,
    terminal: &mut Terminal,
) -> Result<(), Fault> {
    let leader = leader(quorum)?;
    let last = quorum.current_voters.iter().min_by_key(|voter| voter.log_end_offset).unwrap_or(leader);
    let lag_ms = if last.replica_id == leader.replica_id {
        0
    } else if leader.last_caught_up_timestamp >= 0 && last.last_caught_up_timestamp >= 0 {
        leader.last_caught_up_timestamp - last.last_caught_up_timestamp
    } else {
        -1
    };
    let lines = [
        ("ClusterId:", cluster_id.unwrap_or("null").to_owned()),
        ("LeaderId:", quorum.leader_id.0.to_string()),
        ("LeaderEpoch:", quorum.leader_epoch.to_string()),
        ("HighWatermark:", quorum.high_watermark.to_string()),
        ("MaxFollowerLag:", (leader.log_end_offset - last.log_end_offset).to_string()),
        ("MaxFollowerLagTimeMs:", lag_ms.to_string()),
        ("CurrentVoters:", replicas(answer, &quorum.current_voters)),
        ("CurrentObservers:", replicas(answer, &quorum.observers)),
    ];
    lines.iter().for_each(|(name, value)| terminal.line(format_args!("{name:<24}{value}")));
    Ok(())
}

fn replicas(answer: &DescribeQuorumResponse, replicas: &[ReplicaState]) -> String {
    let objects = replicas.iter().map(|replica| {
        let mut object = format!("{{\"id\": {}", replica.replica_id.0);
        if !replica.replica_directory_id.is_nil() {
            object.push_str(&format!(", \"directoryId\": \"{}\"", uuid_text(replica.replica_directory_id)));
        }
        let node = answer.nodes.iter().find(|node| node.node_id == replica.replica_id);
        let endpoints = node.map_or(&[][..], |node| &node.listeners).iter().map(|listener| {
            let host: &str = &listener.host;
            match host.contains(':') {
                true => format!("\"{}://[{host}]:{}\"", &*listener.name, listener.port),
                false => format!("\"{}://{host}:{}\"", &*listener.name, listener.port),
            }
        });
        let endpoints: Vec<String> = endpoints.collect();
        if !endpoints.is_empty() {
            object.push_str(&format!(", \"endpoints\": [{}]", endpoints.join(", ")));
        }
        object + "}"
    });
    format!("[{}]", objects.collect::<Vec<_>>().join(", "))
}

fn show_replication(quorum: &PartitionData, is_human: bool, terminal: &mut Terminal) -> Result<(), Fault> {
    let leader = leader(quorum)?;
    let head =
        ["NodeId", "DirectoryId", "LogEndOffset", "Lag", "LastFetchTimestamp", "LastCaughtUpTimestamp", "Status"];
    let mut rows = vec![head.map(str::to_owned)];
    let followers = quorum.current_voters.iter().filter(|voter| voter.replica_id != leader.replica_id);
    let all = std::iter::once((leader, "Leader"))
        .chain(followers.map(|voter| (voter, "Follower")))
        .chain(quorum.observers.iter().map(|observer| (observer, "Observer")));
    for (replica, status) in all {
        rows.push([
            replica.replica_id.0.to_string(),
            uuid_text(replica.replica_directory_id),
            replica.log_end_offset.to_string(),
            (leader.log_end_offset - replica.log_end_offset).to_string(),
            time(replica.last_fetch_timestamp, "last fetch", is_human)?,
            time(replica.last_caught_up_timestamp, "last caught up", is_human)?,
            status.to_owned(),
        ]);
    }
    terminal.table(&rows);
    Ok(())
}

fn time(timestamp_ms: i64, what: &str, is_human: bool) -> Result<String, Fault> {
    if timestamp_ms < 0 || !is_human {
        return Ok(timestamp_ms.max(-1).to_string());
    }
    let now_ms = SystemClock.wall_ms();
    match timestamp_ms > 0 && timestamp_ms <= now_ms {
        true => Ok(format!("{} ms ago", now_ms - timestamp_ms)),
        false => Err(Fault::thrown(format!(
            "Error while computing relative time, possible drift in system clock.\nCurrent timestamp is {now_ms}, {what} timestamp is {timestamp_ms}"
        ))),
    }
}

async fn remove(parsed: &Parsed, client: &Client, terminal: &mut Terminal) -> Result<u8, Fault> {
    let id: i32 = parsed.number(CONTROLLER_ID)?.unwrap_or_default();
    if id < 0 {
        return Err(Fault::thrown(format!("Invalid negative --controller-id: {id}")));
    }
    let directory = match parsed.value(DIRECTORY_ID)? {
        Some(given) => java::parse_uuid(given).map_err(|fault| {
            Fault::thrown(format!("Failed to parse --controller-directory-id: {}", fault.message("")))
        })?,
        None => voters_directory(client, id).await?,
    };
    let (is_dry, also_unregister) = (parsed.has(DRY_RUN), parsed.has(UNREGISTER));
    if !is_dry {
        remove_voter(client, id, directory).await.map_err(|fault| {
            let left_out = matches!(fault, Fault::Client(ClientError::Unsupported { .. }))
                || fault.server_code() == Some(ResponseError::VoterNotFound);
            match also_unregister && left_out {
                true => not_done(&format!("remove KRaft voter {id}"), &fault.message("removeRaftVoter"), id),
                false => Fault::thrown(fault.message_as_cause("removeRaftVoter")),
            }
        })?;
    }
    let done = if is_dry { "DRY RUN of removing" } else { "Removed" };
    terminal.line(format_args!("{done} KRaft controller {id} with directory id {}", uuid_text(directory)));
    if also_unregister {
        if !is_dry {
            let done = unregister_controller(client, id).await.map_err(Fault::from);
            done.map_err(|fault| {
                not_done(&format!("unregister controller {id}"), &fault.message("unregisterController"), id)
            })?;
        }
        let done = if is_dry { "DRY RUN of unregistering" } else { "Unregistered" };
        terminal.line(format_args!("{done} KRaft controller {id}"));
    }
    Ok(0)
}

/// The directory of a controller that has a vote.
async fn voters_directory(client: &Client, id: i32) -> Result<Uuid, Fault> {
    let answer = ask(client).await?;
    let voters = &partition(&answer)?.current_voters;
    let ids: Vec<String> = voters.iter().map(|voter| voter.replica_id.0.to_string()).collect();
    let found = voters.iter().find(|voter| voter.replica_id == id);
    found.map(|voter| voter.replica_directory_id).ok_or_else(|| {
        Fault::thrown(format!("Controller {id} has no vote in the metadata quorum. These have one: {}", ids.join(", ")))
    })
}

fn add(parsed: &Parsed, client: &Client, terminal: &mut Terminal) -> Result<u8, Fault> {
    let mut settings = Settings::default();
    settings.load_file(Path::new(parsed.value(ARGPARSE_COMMAND_CONFIG)?.unwrap_or_default())).map_err(wrong)?;
    for key in ["node.id", "process.roles", "controller.listener.names"] {
        if !settings.contains(key) {
            let message =
                format!("{key} not found in configuration file. Is this a valid controller configuration file?");
            return Err(Fault::thrown(message));
        }
    }
    let config = BrokerConfig::new(settings).map_err(wrong)?;
    if !config.is_controller() {
        return Err(Fault::thrown(
            "process.roles did not contain 'controller' in configuration file. Is this a valid controller configuration file?",
        ));
    }
    let directory = block_on(directory_id(client, &config.metadata_log_dir()))?;
    let endpoint = |listener: &Listener| {
        let bound = HostPort { host: listener.bind.host.clone().unwrap_or_default(), port: listener.bind.port };
        let address = listener.advertised.clone().unwrap_or(bound);
        let host = if address.host.is_empty() { "localhost".to_owned() } else { address.host };
        (listener.name.clone(), host, address.port)
    };
    let endpoints: Vec<(String, String, u16)> = config.listeners.controller.iter().map(endpoint).collect();
    let is_dry = parsed.has(DRY_RUN);
    if !is_dry {
        let added = block_on(add_voter(client, config.node_id, directory, &endpoints));
        added.map_err(|fault| Fault::thrown(fault.message_as_cause("addRaftVoter")))?;
    }
    let shown = endpoints.iter().map(|(name, host, port)| match host.contains(':') {
        true => format!("{name}://[{host}]:{port}"),
        false => format!("{name}://{host}:{port}"),
    });
    let (done, shown) = (if is_dry { "DRY RUN of adding" } else { "Added" }, shown.collect::<Vec<_>>().join(", "));
    let (id, directory) = (config.node_id, uuid_text(directory));
    terminal.line(format_args!("{done} controller {id} with directory id {directory} and endpoints: {shown}"));
    Ok(0)
}

/// Waits for a controller that has only just been started, because it formats its folder itself.
async fn directory_id(client: &Client, folder: &Path) -> Result<Uuid, Fault> {
    let shown = folder.display();
    let missing = format!("Unable to read meta.properties from {shown}: start the controller first");
    let mut wait = Wait::new(client);
    loop {
        if let Some(known) = meta_properties::read(folder).map_err(wrong)? {
            return known.directory_id.ok_or_else(|| Fault::thrown(format!("No directory id found in {shown}")));
        }
        if !wait.try_again(&missing).await {
            return Err(Fault::thrown(missing));
        }
    }
}

fn wrong(error: impl std::fmt::Display) -> Fault {
    Fault::thrown(error.to_string())
}

async fn add_voter(
    client: &Client,
    id: i32,
    directory: Uuid,
    endpoints: &[(String, String, u16)],
) -> Result<(), Fault> {
    let view = client.retry("describeCluster", async || client.view().await).await?;
    let listener = |(name, host, port): &(String, String, u16)| {
        AddedListener::default().with_name(text(name.as_str())).with_host(text(host.as_str())).with_port(*port)
    };
    let request = AddRaftVoterRequest::default()
        .with_cluster_id(view.cluster_id.clone().map(text))
        .with_timeout_ms(30_000)
        .with_voter_id(id)
        .with_voter_directory_id(directory)
        .with_listeners(endpoints.iter().map(listener).collect());
    // As in Kafka, the quorum's leader does not wait for a controller that is starting or lacks some of the log. It
    // answers REQUEST_TIMED_OUT at once. Kafka's tool gives up then, and this one asks again.
    let mut wait = Wait::new(client);
    loop {
        let answer = client.send(&To::Controller, &request).await?;
        let Err(error) = ServerError::check(answer.error_code, answer.error_message.as_deref()) else { return Ok(()) };
        if error.code != ResponseError::RequestTimedOut || !wait.try_again(&error.to_string()).await {
            return Err(error.into());
        }
    }
}

async fn remove_voter(client: &Client, id: i32, directory: Uuid) -> Result<(), Fault> {
    let view = client.retry("describeCluster", async || client.view().await).await?;
    let request = RemoveRaftVoterRequest::default()
        .with_cluster_id(view.cluster_id.clone().map(text))
        .with_voter_id(id)
        .with_voter_directory_id(directory);
    let answer = client.send(&To::Controller, &request).await?;
    Ok(ServerError::check(answer.error_code, answer.error_message.as_deref())?)
}

fn not_done(what: &str, why: &str, id: i32) -> Fault {
    let other = format!("run `kafka-cluster.sh unregister-controller --id {id}`");
    Fault::thrown(format!("Failed to {what}: {why}. To unregister the controller from the cluster, {other}."))
}
