//! The problems of one client: waiting requests, refused requests, and an advertised address that it cannot reach.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::groups::Statuses;
use super::{Finding, advice, groups, readable, transactions};
use crate::api::Broker;
use crate::api::request::activity::{Activity, FetchWait, Membership, Refusal, Wait};
use crate::api::request::connections::Closed;
use crate::api::request::context::Connection;
use crate::group::classic::status::GroupStatus;
use crate::protocol::schema::ApiKey;
use crate::replica::followers::Awaited;

/// A consumer has read all records, which is the normal state.
pub const AT_LOG_END: &str = "at_log_end";

/// Refusals appear on the page for this long.
const REFUSED_LATELY: Duration = Duration::from_secs(300);
/// A client that has not connected to the advertised address after this time probably cannot reach it.
const CONNECT_TIME: Duration = Duration::from_secs(3);
/// A client whose last fetch was answered this recently will send the next one, so it counts as waiting.
const BETWEEN_FETCHES: Duration = Duration::from_secs(1);
/// Shorter waits are normal and do not appear on the page.
const MIN_REPORTED_WAIT: Duration = Duration::from_millis(100);
/// Maximum number of partitions listed by name.
const MOST_NAMED: usize = 5;

/// Requests that a client sends to its bootstrap connection, before it connects to the advertised address. librdkafka
/// also looks for its group's coordinator and requests its producer id there.
const BOOTSTRAP_APIS: &[i16] = &[
    ApiKey::ApiVersions as i16,
    ApiKey::Metadata as i16,
    ApiKey::DescribeCluster as i16,
    ApiKey::SaslHandshake as i16,
    ApiKey::GetTelemetrySubscriptions as i16,
    ApiKey::FindCoordinator as i16,
    ApiKey::InitProducerId as i16,
];

/// Everything that keeps a client waiting. `closed` are the recently closed connections of all clients.
pub async fn findings(
    broker: &Broker,
    statuses: &mut Statuses<'_>,
    client_id: &str,
    host: IpAddr,
    connections: &[Arc<Connection>],
    closed: &[Closed],
) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut members: Vec<Membership> = Vec::new();
    for connection in connections {
        let activity = &connection.activity;
        found.extend(memory(broker, activity));
        found.extend(acknowledgement(broker, activity));
        found.extend(quota(activity));
        found.extend(fetch(broker, connection).await);
        if let Some(member) = activity.membership().filter(|member| !members.contains(member)) {
            members.push(member);
        }
    }
    for member in &members {
        found.extend(group(broker, statuses, member, connections).await);
    }
    let is_client = |one: &Connection| *one.activity.client_id() == *client_id && one.client_address.ip() == host;
    let (at_fault, gone): (Vec<&Closed>, Vec<&Closed>) =
        closed.iter().filter(|gone| is_client(&gone.connection)).partition(|gone| gone.by_fault);
    let gone: Vec<&Arc<Connection>> = gone.into_iter().map(|gone| &gone.connection).collect();
    let refusals = refusals(connections.iter().chain(gone.iter().copied()));
    found.extend(refusals.iter().map(advice::of_refusal));
    // A closed connection or a refusal explains better why a client does not go on.
    if at_fault.is_empty() && refusals.iter().all(|one| one.api_key == ApiKey::Metadata as i16) {
        found.extend(unreachable(connections, &gone));
    }
    let mut kept: Vec<Finding> = Vec::new();
    for finding in found {
        if !kept.contains(&finding) {
            kept.push(finding);
        }
    }
    kept
}

/// What was refused lately, newest first. Some clients try again with a new connection each time.
fn refusals<'a>(connections: impl Iterator<Item = &'a Arc<Connection>>) -> Vec<Refusal> {
    let mut all: Vec<Refusal> = connections.flat_map(|connection| connection.activity.refusals()).collect();
    all.retain(|one| one.last.elapsed() < REFUSED_LATELY);
    all.sort_by_key(|one| std::cmp::Reverse(one.last));
    let mut found: Vec<Refusal> = Vec::new();
    for refusal in all {
        match found.iter_mut().find(|one| one.is_about(refusal.api_key, refusal.error, &refusal.subject)) {
            Some(known) => known.count += refusal.count,
            None => found.push(refusal),
        }
    }
    found
}

fn memory(broker: &Broker, activity: &Activity) -> Vec<Finding> {
    let request = activity.waited(Wait::RequestMemory).map(|waited| {
        let sentence = format!("its next request has waited for memory for {}: other requests use the part of queued.max.request.bytes that is for requests like it", readable(waited));
        Finding::new("waiting_for_memory", sentence, "find clients that send much and read their replies late, or raise queued.max.request.bytes if there is enough memory")
    });
    let read = activity.waited(Wait::ReadMemory).filter(|waited| *waited >= MIN_REPORTED_WAIT).map(|waited| {
        let bytes = broker.read_memory.total_bytes();
        let sentence = format!("its fetch has waited for memory for {}: consumers use all {bytes} bytes of ottla.store.read.memory.bytes", readable(waited));
        Finding::new("waiting_for_memory", sentence, "find consumers that do not read their replies, or raise ottla.store.read.memory.bytes if there is enough memory")
    });
    request.into_iter().chain(read).collect()
}

/// A write that waits for the disk, or for other brokers.
fn acknowledgement(broker: &Broker, activity: &Activity) -> Option<Finding> {
    let waited = activity.waited(Wait::Acknowledgement).filter(|waited| *waited >= MIN_REPORTED_WAIT)?;
    let partition = activity.awaited().and_then(|id| broker.replicas.partition(id.topic_id, id.partition));
    let of = partition.as_ref().map_or_else(String::new, |one| format!(" to {}-{}", one.topic(), one.id().partition));
    let so_far = format!("its write{of} has waited for {}", readable(waited));
    Some(match partition.and_then(|partition| partition.awaited()) {
        None | Some(Awaited::Sync) => Finding::new(
            "waiting_for_acknowledgement",
            format!("{so_far} until its records are on this broker's stable storage"),
            "check the disk's latency: acks=all waits for a sync",
        ),
        Some(Awaited::Replicas { in_sync, needed }) => Finding::new(
            "waiting_for_replicas",
            format!("{so_far} for more replicas: {in_sync} are in sync, and min.insync.replicas={needed}"),
            "start the brokers that do not work; kafka-topics --describe --under-min-isr-partitions lists the partitions that wait",
        ),
        Some(Awaited::Follower { id, missing_records, caught_up_at, fetched_at }) => {
            let lacks = missing_records.map_or_else(
                || "which has not fetched from this leader yet".to_owned(),
                |records| format!("which lacks {records} records"),
            );
            let since = caught_up_at.map(|at| format!(", has been behind for {}", readable(at.elapsed())));
            let fetched = fetched_at.map(|at| format!(", and fetched {} ago", readable(at.elapsed())));
            let (since, fetched) = (since.unwrap_or_default(), fetched.unwrap_or_default());
            Finding::new(
                "waiting_for_follower",
                format!("{so_far} for broker {id}, {lacks}{since}{fetched}"),
                format!(
                    "check broker {id}, its disk and its network; if it stays behind for replica.lag.time.max.ms, the write goes on without it"
                ),
            )
        }
    })
}

fn quota(activity: &Activity) -> Option<Finding> {
    let waited = activity.waited(Wait::Quota)?;
    let sentence = format!(
        "the broker has read none of its requests for {}, because the client is above a quota",
        readable(waited)
    );
    Some(Finding::new("above_quota", sentence, "look at the quotas of its user and its client.id with kafka-configs"))
}

/// A fetch that waits or waited a moment ago.
async fn fetch(broker: &Broker, connection: &Connection) -> Option<Finding> {
    let activity = &connection.activity;
    let waited = activity.waited(Wait::FetchBytes);
    let last = activity.recent().first().copied()?;
    let between = last.api_key == ApiKey::Fetch as i16 && last.ago < BETWEEN_FETCHES;
    if waited.is_none() && !between {
        return None;
    }
    let wait = activity.last_fetch()?;
    fetch_finding(broker, connection, &wait, waited).await
}

async fn fetch_finding(
    broker: &Broker,
    connection: &Connection,
    wait: &FetchWait,
    waited: Option<Duration>,
) -> Option<Finding> {
    let image = broker.cluster.image();
    let (mut at_end, mut behind) = (Vec::new(), Vec::new());
    for wanted in &wait.fetch.partitions {
        let topic =
            if wanted.topic_id.is_nil() { image.topic(&wanted.topic) } else { image.topic_by_id(&wanted.topic_id) };
        let Some(topic) = topic else { continue };
        let Some(partition) = broker.replicas.partition(topic.id, wanted.partition) else { continue };
        let end = if wait.read_committed { partition.last_stable_offset() } else { partition.high_watermark() };
        if wait.read_committed
            && wanted.fetch_offset >= end
            && let Some(held) = transactions::holding(broker, connection, &partition).await
        {
            return Some(held);
        }
        let name = format!("{}-{}", topic.name, wanted.partition);
        match end.saturating_sub(wanted.fetch_offset) {
            left @ 1.. => behind.push(format!("{name} ({left} records)")),
            _ if end == partition.start_offset() => at_end.push(format!("{name} (empty)")),
            _ => at_end.push(format!("{name} (offset {end})")),
        }
    }
    // Records have arrived, and the client's next fetch will return them.
    if waited.is_none() && !behind.is_empty() {
        return None;
    }
    let so_far = waited.map_or_else(String::new, |waited| format!(" ({} so far)", readable(waited)));
    let max_wait = readable(wait.max_wait);
    if behind.is_empty() {
        return Some(Finding::new(
            AT_LOG_END,
            format!(
                "its fetch waits up to {max_wait}{so_far} for new records: it has reached the end of {}",
                some_of(&at_end)
            ),
            "if there should be records, check that the producer sends them to these topics and partitions",
        ));
    }
    Some(Finding::new(
        "below_min_bytes",
        format!(
            "its fetch waits up to {max_wait}{so_far} for fetch.min.bytes={}: there is only {}",
            wait.min_bytes,
            some_of(&behind)
        ),
        "lower the consumer's fetch.min.bytes or fetch.max.wait.ms if it should receive records sooner",
    ))
}

fn some_of(names: &[String]) -> String {
    let shown = names.iter().take(MOST_NAMED).cloned().collect::<Vec<_>>().join(", ");
    match names.len().checked_sub(MOST_NAMED) {
        Some(more @ 1..) => format!("{shown} and {more} more partitions"),
        _ if names.is_empty() => "no partition".to_owned(),
        _ => shown,
    }
}

/// What the client's group waits for, or that the client is not a member of it.
async fn group(
    broker: &Broker,
    statuses: &mut Statuses<'_>,
    member: &Membership,
    connections: &[Arc<Connection>],
) -> Option<Finding> {
    let waits = connections
        .iter()
        .any(|one| one.activity.waited(Wait::JoinPhase).is_some() || one.activity.waited(Wait::Assignment).is_some());
    let status = match statuses.of(&member.group_id).await {
        Ok(status) => status,
        Err(error) => {
            return Some(Finding::new(
                "coordinator",
                format!("the coordinator of its group {} does not answer: {error}", member.group_id),
                groups::COORDINATOR_ADVICE,
            ));
        }
    };
    let rebalance = status.as_ref().and_then(|status| groups::rebalance(status, broker.clock.wall_ms()));
    if let Some(found) = rebalance {
        let own = if waits { "its request waits for its group" } else { "its group" };
        return Some(Finding { sentence: format!("{own} {}: {}", member.group_id, found.sentence), ..found });
    }
    if let Some(found) = status.as_ref().and_then(|status| groups::idle(status, &member.member_id)) {
        return Some(Finding {
            sentence: format!("as a member of group {}, {}", member.group_id, found.sentence),
            ..found
        });
    }
    (!waits && !member.member_id.is_empty() && !is_member(status.as_ref(), &member.member_id)).then(|| {
        Finding::new(
            "not_a_member",
            format!("it uses the member id {}, which group {} does not have", member.member_id, member.group_id),
            "its session or max.poll.interval.ms expired, or another consumer took its group.instance.id (see the broker's log): it must join again, which it does at its next poll",
        )
    })
}

fn is_member(status: Option<&GroupStatus>, member_id: &str) -> bool {
    status.is_some_and(|status| {
        status.members.iter().any(|known| &*known.member_id == member_id)
            || status.expected.iter().any(|id| &**id == member_id)
    })
}

fn is_name_of(host: &str, address: IpAddr) -> bool {
    host == address.to_string() || (host == "localhost" && address.is_loopback())
}

/// Finds a client that received an advertised address but has not connected to it: since then, it has only sent requests
/// that belong to bootstrapping.
fn unreachable(connections: &[Arc<Connection>], gone: &[&Arc<Connection>]) -> Option<Finding> {
    let all = || connections.iter().chain(gone.iter().copied());
    if all().any(|connection| connection.activity.used_apis_besides(BOOTSTRAP_APIS)) {
        return None;
    }
    let (connection, address) = all()
        .filter_map(|one| Some((one, one.activity.advertised_address()?)))
        .find(|(_, advertised)| advertised.first.elapsed() > CONNECT_TIME)?;
    let reached = connection.local_address;
    if address.port == i32::from(reached.port()) && is_name_of(&address.host, reached.ip()) {
        return None;
    }
    // A client that reaches the address has another connection, through another port or listener.
    let has_connected =
        all().any(|one| i32::from(one.local_address.port()) == address.port && one.local_address != reached);
    if has_connected {
        return None;
    }
    let (host, port, ago) = (&address.host, address.port, readable(address.first.elapsed()));
    Some(Finding::guess(
        "advertised_address_unreachable",
        format!(
            "it connected to {reached} (listener {}), received the advertised address {host}:{port} {ago} ago, and has not connected to it: it cannot resolve or reach {host}:{port}",
            connection.listener
        ),
        format!(
            "make {host}:{port} reachable for the client, or change advertised.listeners to an address that it can reach (use one listener per network, for example one for containers and one for the host)"
        ),
    ))
}
