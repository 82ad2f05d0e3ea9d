//! What `ottla nodes` shows: how the replicas are spread over the nodes, and what is left to move.

use crate::api::nodes::calls;
use crate::api::request::access::Resource;
use crate::client::calls::CallError;
use crate::fault::check;
use crate::protocol::nodes::{DescribeNodes, NodesState};
use crate::security::acl::Operation;
use crate::{Fault, FaultKind, Visit};

pub async fn state(visit: &Visit) -> Result<NodesState, Fault> {
    visit.require(Operation::Describe, Resource::Cluster)?;

    let mut state = calls::ask(visit.broker(), &visit.context, &DescribeNodes {}).await.map_err(fault_of)?;
    state.plan.moves.retain(|one| visit.sees(Resource::Topic(&one.topic)));
    Ok(state)
}

pub(crate) fn fault_of(error: CallError) -> Fault {
    let kind = match &error {
        CallError::Unknown => return FaultKind::TooOld.because("the active controller runs an older version"),
        CallError::Refused(refusal) => check(refusal.code.code(), None).err().map(|fault| fault.kind),
        CallError::Malformed(_) | CallError::Client(_) => None,
    };
    kind.unwrap_or(FaultKind::Unavailable).because(error)
}
