//! UpdateFeatures v0-2 (KIP-584, KIP-1022).

use kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::context::RequestContext;
use crate::api::request::decision::{deadline, within};
use crate::cluster::decide::features::{self, FeatureUpdate, Knowledge, UpgradeType};

/// Last version with a result for each feature. Since KIP-1022 these can only be successes.
const RESULTS_VERSION: i16 = 1;

/// The message of Kafka's `Errors.NONE`.
const NO_ERROR: StrBytes = StrBytes::from_static_str("NONE");

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let mut updates: Vec<FeatureUpdate> = Vec::with_capacity(request.feature_updates.len());
    for asked in &request.feature_updates {
        let update = FeatureUpdate {
            name: asked.feature.as_str().into(),
            level: asked.max_version_level,
            upgrade_type: UpgradeType::from_code(asked.upgrade_type),
        };
        match updates.iter_mut().find(|known| known.name == update.name) {
            Some(known) => *known = update,
            None => updates.push(update),
        }
    }
    let supported = features::supported();
    let updates = features::to_release(updates, &supported);
    let validate_only = request.validate_only;
    let leader = Knowledge {
        node_id: broker.id,
        supported,
        min_in_sync: broker.config().topic_defaults.min_insync_replicas,
        controllers: broker.cluster.controller_formats().await,
    };
    let proposal = broker.cluster.propose(move |image| features::update(image, &leader, &updates, validate_only));
    match within(deadline(request.timeout_ms), proposal).await {
        Err(error) => UpdateFeaturesResponse::default()
            .with_error_code(error.error.code())
            .with_error_message(error.message.map(StrBytes::from_string)),
        Ok(Err(error)) => {
            let message = format!(
                "The update failed for all features since the following feature had an error: {}",
                error.message.unwrap_or_default()
            );
            UpdateFeaturesResponse::default()
                .with_error_code(error.error.code())
                .with_error_message(Some(StrBytes::from_string(message)))
        }
        Ok(Ok(())) => {
            let done = |asked: kafka_protocol::messages::update_features_request::FeatureUpdateKey| {
                UpdatableFeatureResult::default().with_feature(asked.feature).with_error_message(Some(NO_ERROR))
            };
            let results = if context.api_version <= RESULTS_VERSION {
                request.feature_updates.into_iter().map(done).collect()
            } else {
                Vec::new()
            };
            UpdateFeaturesResponse::default().with_error_message(None).with_results(results)
        }
    }
}
