//! Finds start offsets (ListOffsets) for partitions without a position.

use kafka_protocol::ResponseError::TopicAuthorizationFailed;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::super::offsets::{EARLIEST, LATEST, list_once};
use super::super::{Client, ClientError, To};
use super::{ConsumeError, Partition, Position, Reset, Shared, StartAt};

/// Committed offsets come from `group`, before this.
pub(super) async fn find_positions(shared: Arc<Shared>, client: Arc<Client>) {
    let mut changes = shared.changes.subscribe();
    loop {
        changes.borrow_and_update();
        let (wanted, assignment) = wanted(&shared);
        let is_idle = wanted.is_empty();
        for (leader, partitions) in wanted {
            match ask(&shared, &client, leader, &partitions).await {
                Ok(found) => take_over(&shared, assignment, found),
                Err(error) => {
                    client.forget_view();
                    client.tell_trouble(&error);
                    shared.state.lock().trouble = Some(error);
                    shared.want_metadata();
                }
            }
        }
        match is_idle {
            true => drop(changes.changed().await),
            // Wait a little before asking again for the rest.
            false => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}

/// Partitions without a position, by leader, with the timestamp to ask for.
fn wanted(shared: &Shared) -> (BTreeMap<i32, BTreeMap<Partition, i64>>, u64) {
    let state = shared.state.lock();
    let mut wanted: BTreeMap<i32, BTreeMap<Partition, i64>> = BTreeMap::new();
    for (partition, reading) in &state.reading {
        if reading.fetch_position.is_some() {
            continue;
        }
        let timestamp = match (reading.start, shared.config.reset) {
            (StartAt::Earliest, _) => EARLIEST,
            (StartAt::Latest, _) => LATEST,
            _ => continue,
        };
        let leader = state.topics.get(&partition.0).and_then(|leaders| leaders.get(&partition.1));
        if let Some((leader, _)) = leader.filter(|(leader, _)| *leader >= 0) {
            wanted.entry(*leader).or_default().insert(partition.clone(), timestamp);
        }
    }
    (wanted, state.assignment)
}

async fn ask(
    shared: &Shared,
    client: &Client,
    leader: i32,
    partitions: &BTreeMap<Partition, i64>,
) -> Result<BTreeMap<Partition, i64>, ClientError> {
    let connection = client.connection(&To::Broker(leader)).await?;
    let mut found = BTreeMap::new();
    for (partition, outcome) in list_once(&connection, partitions, shared.config.read_committed).await? {
        match outcome {
            Ok(offset) => drop(found.insert(partition, offset)),
            Err(error) if error.code == TopicAuthorizationFailed => shared.fail(ConsumeError::Server(error)),
            Err(_) => shared.want_metadata(),
        }
    }
    Ok(found)
}

fn take_over(shared: &Shared, assignment: u64, found: BTreeMap<Partition, i64>) {
    let mut state = shared.state.lock();
    if state.assignment != assignment {
        return;
    }
    for (partition, offset) in found {
        if let Some(reading) = state.reading.get_mut(&partition).filter(|reading| reading.fetch_position.is_none()) {
            reading.fetch_position = Some(offset);
            reading.consumed = Some(Position { offset, leader_epoch: -1 });
        }
    }
    drop(state);
    shared.news.notify_all();
    shared.look();
}

/// Where to start if there is no usable committed offset. `None`: there is no rule.
pub(super) fn by_reset(reset: Reset) -> Option<StartAt> {
    match reset {
        Reset::Earliest => Some(StartAt::Earliest),
        Reset::Latest => Some(StartAt::Latest),
        Reset::None => None,
    }
}
