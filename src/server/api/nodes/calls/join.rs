//! Answers a node that starts with `--join`.

use crate::api::Broker;
use crate::cluster::ApiError;
use crate::protocol::join::{Join, JoinAnswer, Past};

pub(super) async fn answer(broker: &Broker, join: Join) -> Result<JoinAnswer, ApiError> {
    // Otherwise the node would wait for the metadata log, and only this one would know why.
    if let (Past::New { .. }, Some(address)) = (join.past, &join.address)
        && tokio::net::lookup_host(address.as_str()).await.is_err()
    {
        return Ok(JoinAnswer::Wait(format!(
            "the active controller cannot resolve this node's address {address}. Set advertised.listeners to an address that all nodes reach"
        )));
    }
    Ok(broker.cluster.admit(join).await?)
}
