//! The active controller answers `ottla nodes`.
//!
//! The answers name topics to whoever may describe the cluster, as ListPartitionReassignments and DescribeLogDirs do.

use crate::api::Broker;
use crate::api::request::audit;
use crate::api::request::context::RequestContext;
use crate::cluster::ApiError;
use crate::protocol::nodes::{ChangeNodes, DescribeNodes, MayRestart, NodesState, Verdict};

pub async fn describe(broker: &Broker, _: DescribeNodes) -> Result<NodesState, ApiError> {
    Ok(broker.cluster.describe_nodes(&broker.config()).await?)
}

pub async fn may_restart(broker: &Broker, request: MayRestart) -> Result<Verdict, ApiError> {
    Ok(broker.cluster.may_restart(&broker.config(), request.id).await?)
}

pub async fn change(broker: &Broker, context: &RequestContext, request: ChangeNodes) -> Result<Verdict, ApiError> {
    let verdict = broker.cluster.change_nodes(&broker.config(), request.clone()).await?;
    if !request.dry_run && verdict.refusals.is_empty() {
        audit::nodes_changed(context, &format!("{:?}", request.change), &verdict.warnings);
    }
    Ok(verdict)
}
