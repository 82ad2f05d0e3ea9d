//! The active controller answers `ottla nodes`.
//!
//! The answers count all partitions, but name only the topics that the caller may describe.

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::audit;
use crate::api::request::context::RequestContext;
use crate::cluster::ApiError;
use crate::cluster::decide::plan::obstacles::hide_topics;
use crate::protocol::nodes::{ChangeNodes, DescribeNodes, MayRestart, NodesState, PlanSummary, Verdict};
use crate::security::acl::Operation;

pub async fn describe(broker: &Broker, context: &RequestContext, _: DescribeNodes) -> Result<NodesState, ApiError> {
    let mut state = broker.cluster.describe_nodes(&broker.config()).await?;
    hide_in_plan(&Access::of(broker, context), &mut state.plan);
    Ok(state)
}

pub async fn may_restart(broker: &Broker, context: &RequestContext, request: MayRestart) -> Result<Verdict, ApiError> {
    let verdict = broker.cluster.may_restart(&broker.config(), request.id).await?;
    Ok(without_hidden_topics(&Access::of(broker, context), verdict))
}

pub async fn change(broker: &Broker, context: &RequestContext, request: ChangeNodes) -> Result<Verdict, ApiError> {
    let verdict = broker.cluster.change_nodes(&broker.config(), request.clone()).await?;
    if !request.dry_run && verdict.refusals.is_empty() {
        audit::nodes_changed(context, &format!("{:?}", request.change), &verdict.warnings);
    }
    Ok(without_hidden_topics(&Access::of(broker, context), verdict))
}

fn without_hidden_topics(access: &Access<'_>, mut verdict: Verdict) -> Verdict {
    hide_in_sentences(access, &mut verdict.refusals);
    hide_in_sentences(access, &mut verdict.warnings);
    hide_in_plan(access, &mut verdict.plan);
    verdict
}

fn hide_in_plan(access: &Access<'_>, plan: &mut PlanSummary) {
    plan.moves.retain(|one| access.shows(Operation::Describe, Resource::Topic(&one.topic)));
    hide_in_sentences(access, &mut plan.obstacles);
}

fn hide_in_sentences(access: &Access<'_>, sentences: &mut [String]) {
    for sentence in sentences {
        *sentence = hide_topics(sentence, &|name| access.shows(Operation::Describe, Resource::Topic(name)));
    }
}
