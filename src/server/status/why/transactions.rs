//! Transactions that somebody waits for: who has them open, since when, and how to end them.

use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

use super::{Finding, readable};
use crate::api::Broker;
use crate::api::request::advertised::own_address;
use crate::api::request::context::Connection;
use crate::client::address::Address;
use crate::log::read::ReadRange;
use crate::protocol::record_batch::Batches;
use crate::replica::Partition;
use crate::transaction::markers::Unfinished;
use crate::types::limits::SEARCH_MEMORY_BYTES;

/// Shorter times are usual.
const USUAL: Duration = Duration::from_secs(1);
/// Maximum number of transactions listed.
const MOST_NAMED: usize = 5;
/// A coordinator that lacks replicas does not answer, and the list only gives a name.
const LISTED_WITHIN: Duration = Duration::from_millis(500);

/// The transaction that keeps consumers with `isolation.level=read_committed` from reading on, if there is one.
pub async fn holding(broker: &Broker, reader: &Connection, partition: &Arc<Partition>) -> Option<Finding> {
    let (first_offset, high_watermark) = (partition.last_stable_offset(), partition.high_watermark());
    if first_offset >= high_watermark {
        return None;
    }
    let producers = partition.log().producers().ok()?;
    let (producer_id, producer) =
        producers.into_iter().find(|(_, known)| known.current_txn_first_offset == Some(first_offset))?;
    let ids = timeout(LISTED_WITHIN, broker.transactions.list()).await.ok().and_then(Result::ok).unwrap_or_default();
    let id = ids.iter().find(|(_, transaction)| transaction.producer.id == producer_id);
    let id = id.map_or_else(String::new, |(id, _)| format!(" (transactional.id {id})"));
    let began_ms = first_timestamp_ms(partition, first_offset).await;
    // The producer has given the time, and its clock may be wrong.
    let open_ms =
        began_ms.map_or(0, |began_ms| u64::try_from(broker.clock.wall_ms().saturating_sub(began_ms)).unwrap_or(0));
    let open = Some(Duration::from_millis(open_ms)).filter(|open| *open > USUAL)?;
    let (topic, index) = (partition.topic(), partition.id().partition);
    let (host, port) = own_address(broker, reader, &reader.listener);
    let address = Address { host: host.to_string(), port: u16::try_from(port).unwrap_or_default() };
    Some(Finding::new(
        "open_transaction",
        format!(
            "it reads only committed records, and producer {producer_id}{id} with epoch {} has had a transaction open in {topic}-{index} for {}: {} records from offset {first_offset} on wait for its end",
            producer.producer_epoch,
            readable(open),
            high_watermark - first_offset
        ),
        format!(
            "the broker aborts it when it is open for longer than the producer's transaction.timeout.ms; to abort it now, run `kafka-transactions --bootstrap-server {address} abort --topic {topic} --partition {index} --start-offset {first_offset}`. If the log says that nobody knows its outcome, it stays open until you abort or commit it"
        ),
    ))
}

async fn first_timestamp_ms(partition: &Partition, offset: i64) -> Option<i64> {
    let range = ReadRange {
        from_offset: offset,
        end_offset: offset + 1,
        max_bytes: 1,
        at_least_one: true,
        most_bytes: SEARCH_MEMORY_BYTES,
    };
    let records = partition.log().read(&range).await.ok()?;
    let first = records.pieces.iter().flat_map(|piece| Batches::new(piece)).flatten();
    let mut first = first.filter(|batch| batch.header.last_offset() >= offset);
    first.next().map(|batch| batch.header.max_timestamp_ms)
}

/// Transactions whose end is decided, but which some partitions do not know yet. Their producers get CONCURRENT_TRANSACTIONS.
pub fn unfinished(broker: &Broker) -> Vec<Finding> {
    let mut late = broker.transactions.markers.unfinished();
    late.retain(|one| one.since.elapsed() > USUAL);
    late.sort_by_key(|one| one.since);
    let told = |Unfinished { id, producer_id, partitions, since }: &Unfinished| {
        let named =
            partitions.iter().flat_map(|(topic, some)| some.iter().map(move |index| format!("{topic}-{index}")));
        let named = named.take(MOST_NAMED).collect::<Vec<_>>().join(", ");
        Finding::new(
            "unfinished_transaction",
            format!(
                "the transaction of {id} (producer {producer_id}) has ended, but for {} this broker cannot write that into all its partitions, for example {named}; until then its producer gets CONCURRENT_TRANSACTIONS",
                readable(since.elapsed())
            ),
            "start the brokers that lead these partitions (kafka-topics --describe --unavailable-partitions lists those without a leader), or delete the topics; the broker goes on trying",
        )
    };
    late.iter().take(MOST_NAMED).map(told).collect()
}
