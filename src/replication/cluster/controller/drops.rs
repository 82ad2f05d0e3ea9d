//! A replica that is dropped without a replacement may have the last copy of what the bucket has lost. So the bucket
//! is checked first, as for people's reassignments.

use futures_util::future::{BoxFuture, join_all};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, timeout};

use crate::cluster::decide::plan::Step;
use crate::cluster::decide::plan::obstacles::name_partitions;
use crate::cluster::decide::reassignments::Reassignment;
use crate::cluster::{ApiError, MetadataImage};
use crate::types::TopicIdPartition;

/// Each check may list a folder of the bucket.
const CHECKS_AT_ONCE: usize = 32;
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
const REFUSAL_COUNTS_FOR: Duration = Duration::from_secs(30);

/// The room `archive` knows the bucket, and lies above this one.
pub type DropCheck = Box<dyn Fn(Reassignment) -> BoxFuture<'static, Result<(), ApiError>> + Send + Sync>;

#[derive(Default)]
pub struct RefusedDrops(BTreeMap<TopicIdPartition, (Instant, String)>);

impl RefusedDrops {
    /// Returns the steps that need no check, or have just passed it.
    pub async fn filter(&mut self, image: &MetadataImage, steps: Vec<Step>, check: &DropCheck) -> Vec<Step> {
        self.0.retain(|_, (at, _)| at.elapsed() < REFUSAL_COUNTS_FOR);

        let mut passed = Vec::new();
        let mut checks = Vec::new();
        for step in steps {
            if step.change.to.is_some() || image.archive(&step.id).is_none() {
                passed.push(step);
            } else if checks.len() < CHECKS_AT_ONCE
                && !self.0.contains_key(&step.id)
                && let Some(wish) = as_reassignment(image, &step)
            {
                let checked = timeout(CHECK_TIMEOUT, check(wish));
                checks.push(async move { (step, checked.await) });
            }
        }

        for (step, result) in join_all(checks).await {
            let why = match result {
                Ok(Ok(())) => {
                    passed.push(step);
                    continue;
                }
                Ok(Err(refusal)) => refusal.to_string(),
                Err(_) => "The bucket does not answer: see `ottla bucket check`.".to_owned(),
            };
            self.0.insert(step.id, (Instant::now(), why));
        }
        passed
    }

    pub fn sentence(&self, image: &MetadataImage) -> Option<String> {
        let (_, why) = self.0.values().next()?;
        let ids: Vec<TopicIdPartition> = self.0.keys().copied().collect();
        Some(format!("{} cannot lose a replica yet. {why}", name_partitions(image, &ids)))
    }
}

fn as_reassignment(image: &MetadataImage, step: &Step) -> Option<Reassignment> {
    let mut replicas = image.partition(&step.id)?.replicas.clone();
    replicas.retain(|broker| Some(*broker) != step.change.from);
    let topic = image.topic_name(&step.id.topic_id)?.to_string();
    Some(Reassignment { topic, partition: step.id.partition, replicas: Some(replicas) })
}
