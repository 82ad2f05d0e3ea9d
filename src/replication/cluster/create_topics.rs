//! Creates topics through the quorum: for clients, for declared topics and for coordinators.

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use std::sync::Arc;

use super::decide::topics::{self, TopicCreation, TopicDefaults};
use super::decide::{ApiError, Decision, PartitionQuota, SystemRandomness};
use super::{Cluster, ClusterError};
use crate::config::BrokerConfig;

impl Cluster {
    /// Creates topics with distinct names. Returns the result of each, or the error for the whole request, with an
    /// offset for [`Self::wait_published`].
    ///
    /// # Errors
    /// If the quorum made no decision.
    pub async fn create_topics(
        &self,
        wanted: Vec<CreatableTopic>,
        config: Arc<BrokerConfig>,
        validate_only: bool,
        quota: PartitionQuota,
    ) -> Result<(Result<Vec<CreatableTopicResult>, ApiError>, i64), ClusterError> {
        // Before the first topic, while the cluster still counts as new.
        self.switch_on_if_new(&config).await;

        let defaults = TopicDefaults {
            partitions: config.num_partitions,
            replication_factor: i16::try_from(config.default_replication_factor).unwrap_or(i16::MAX),
            is_factor_chosen: config.origin("default.replication.factor").is_some()
                || config.default_replication_factor != 1,
        };
        let rules = self.config_rules(config);
        let nearly_full = self.nearly_full_brokers();
        self.propose_at(move |image| {
            let how = TopicCreation {
                defaults,
                rules: &rules,
                random: &mut SystemRandomness,
                nearly_full: &nearly_full,
                validate_only,
                quota,
            };
            match topics::create(image, &wanted, how) {
                Ok(Decision { records, reply }) => Decision { records, reply: Ok(reply) },
                Err(error) => Decision::unchanged(Err(error)),
            }
        })
        .await
    }
}
