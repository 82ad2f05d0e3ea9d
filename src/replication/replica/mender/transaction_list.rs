//! The list of aborted transactions in the answer to a mender also has the open ones. Their producer ids are inverted, so
//! they are negative, and an older version finds no batch of them.

use kafka_protocol::messages::fetch_response::PartitionData;

/// All have the producer and the first offset of each transaction.
pub fn join(aborted: &[(i64, i64)], open: &[(i64, i64)]) -> Vec<(i64, i64)> {
    let open = open.iter().map(|(producer_id, first_offset)| (!producer_id, *first_offset));
    aborted.iter().copied().chain(open).collect()
}

pub fn aborted_in(data: &PartitionData) -> Vec<(i64, i64)> {
    entries(data).filter(|(producer_id, _)| *producer_id >= 0).collect()
}

pub(super) fn open_in(data: &PartitionData) -> Vec<(i64, i64)> {
    let open = entries(data).filter(|(producer_id, _)| *producer_id < 0);
    open.map(|(producer_id, first_offset)| (!producer_id, first_offset)).collect()
}

fn entries(data: &PartitionData) -> impl Iterator<Item = (i64, i64)> {
    data.aborted_transactions.iter().flatten().map(|one| (one.producer_id.0, one.first_offset))
}
