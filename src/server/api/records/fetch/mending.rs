//! Fetches of brokers that mend a damaged replica ([`crate::replica::mender`]).

use kafka_protocol::ResponseError;
use std::sync::Arc;

use super::{Params, Read, find, partition_reply, reply};
use crate::api::Broker;
use crate::api::request::context::{Outcome, Reply, RequestContext};
use crate::api::request::error_code::{ErrorCode, NONE};
use crate::log::patch::PATCH_BYTES;
use crate::log::read::Records;
use crate::protocol::fetch_request::FetchRequest;
use crate::protocol::fetch_response::{FetchReply, TopicReply};
use crate::replica::Partition;
use crate::replica::mender::REPORTS_LOST_OBJECT;
use crate::replica::partition::Offer;

/// A mender asks for one partition at a time.
pub(super) async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: FetchRequest,
    params: &Params,
) -> Outcome {
    let [wanted] = &request.partitions[..] else {
        let error_code = ResponseError::InvalidRequest.code();
        return reply(context, FetchReply { error_code, ..FetchReply::default() }, true);
    };
    let memory = broker.read_memory.reserve(2 * PATCH_BYTES).await;
    let found = find(broker, &broker.cluster.image(), wanted, true);
    let read = match found {
        Ok(partition) if wanted.max_bytes == REPORTS_LOST_OBJECT => {
            partition.suspect(wanted.fetch_offset);
            read_of(&partition, Offer::default())
        }
        Ok(partition) => {
            match partition
                .offer(wanted.fetch_offset, wanted.last_fetched_epoch, wanted.current_leader_epoch, wanted.max_bytes)
                .await
            {
                Ok(offer) => read_of(&partition, offer),
                Err(error) => Read { log_start_offset: partition.start_offset(), ..Read::failed(error.error()) },
            }
        }
        Err(error) => Read::failed(error),
    };
    let aborted = read.aborted.clone();
    let mut answer = partition_reply(context, wanted, params, read);
    // A mender needs them at any isolation level. Without any, the answer is Kafka's.
    if !aborted.is_empty() {
        answer.aborted_transactions = Some(aborted);
    }
    let topic = TopicReply { topic: Arc::clone(&wanted.topic), topic_id: wanted.topic_id, partitions: vec![answer] };
    let answer = FetchReply { topics: vec![topic], ..FetchReply::default() };
    reply(context, answer, true).map(|reply| reply.map(|reply| Reply { memory: Some(memory), ..reply }))
}

fn read_of(partition: &Partition, offer: Offer) -> Read {
    let error = offer.error().map_or(NONE, |error| error.code());
    let bytes = offer.batches.iter().map(|batch| batch.len()).sum();
    let records: Records = Records { pieces: offer.batches, bytes, ..Records::default() };
    Read {
        error,
        high_watermark: partition.high_watermark(),
        last_stable_offset: partition.known_stable_offset(),
        log_start_offset: offer.evicted_below.unwrap_or(partition.start_offset()),
        records: records.into(),
        aborted: offer.transactions,
        diverging: offer.diverging,
        ..Read::default()
    }
}
