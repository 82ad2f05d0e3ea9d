//! The open transactions, from their coordinators.

use kafka_protocol::messages::{DescribeTransactionsRequest, ListTransactionsRequest};
use serde::{Deserialize, Serialize};

use super::fault::check;
use super::members::Assigned;
use super::nodes::{MissingNodes, Task};
use super::{Fault, Visit};
use crate::client::admin::text;
use crate::types::BrokerId;
use crate::types::topic_name::TRANSACTION_STATE_TOPIC;

const OPEN_STATES: [&str; 4] = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];

#[derive(Serialize, Deserialize)]
pub(super) struct Transaction {
    transactional_id: String,
    state: String,
    producer_id: String,
    producer_epoch: i16,
    coordinator: BrokerId,
    started_ms: i64,
    timeout_ms: i32,
    topics: Vec<Assigned>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ListTransactions {}

impl Task for ListTransactions {
    const NAME: &'static str = "list_transactions";
    type Answer = Vec<Transaction>;

    async fn run(self, visit: Visit) -> Result<Self::Answer, Fault> {
        let request = ListTransactionsRequest::default().with_state_filters(OPEN_STATES.map(text).to_vec());
        let listed = visit.client.call(0, &request).await?;
        check(listed.error_code, None)?;
        let ids = listed.transaction_states.into_iter().map(|one| one.transactional_id).collect();
        let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
        let mut described = visit.client.call(0, &request).await?.transaction_states;
        // Others have ended meanwhile.
        described.retain(|one| one.error_code == 0 && OPEN_STATES.contains(&&*one.transaction_state));
        let transactions = described.into_iter().map(|one| Transaction {
            transactional_id: one.transactional_id.to_string(),
            state: one.transaction_state.to_string(),
            producer_id: one.producer_id.0.to_string(),
            producer_epoch: one.producer_epoch,
            coordinator: visit.broker().id,
            started_ms: one.transaction_start_time_ms,
            timeout_ms: one.transaction_timeout_ms,
            topics: one.topics.iter().map(|of| Assigned::new(&of.topic, &of.partitions)).collect(),
        });
        Ok(transactions.collect())
    }
}

#[derive(Serialize)]
pub struct Transactions {
    transactions: Vec<Transaction>,
    missing_nodes: MissingNodes,
}

pub async fn list(visit: &Visit) -> Result<Transactions, Fault> {
    let (answers, mut missing_nodes) = visit.ask_all(ListTransactions {}).await;
    missing_nodes.add_leaderless(visit, TRANSACTION_STATE_TOPIC, "transactions");
    let mut transactions: Vec<_> = answers.into_iter().flat_map(|(_, some)| some).collect();
    transactions.sort_by_key(|one| one.started_ms);
    Ok(Transactions { transactions, missing_nodes })
}
