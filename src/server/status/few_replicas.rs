//! Tells people of internal topics that have fewer replicas than the configuration asks for: in the log and on `/why`.

use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

use crate::api::Broker;
use crate::cluster::MetadataImage;
use crate::config::BrokerConfig;
use crate::coordinator::internal_topic;

/// Pause between two looks at the metadata.
const PAUSE: Duration = Duration::from_millis(200);

pub const ADVICE: &str = "start more brokers: the topic then gets its replicas by itself. If there are enough, see \
    whether they are cordoned, or whether the quorum's leader runs an older version. If there will be no more, lower \
    this key on all brokers";

/// A sentence for each such topic. A node that cannot have neighbours says nothing, unless people have set the key.
pub fn sentences(config: &BrokerConfig, image: &MetadataImage) -> Vec<String> {
    let is_alone = config.is_controller() && config.listeners.controller.is_empty();
    let targets = internal_topic::targets(config).filter(|(_, key, _)| !is_alone || config.origin(key).is_some());
    let sentences = targets.filter_map(|(topic, key, target)| {
        let fewest = image.topic(topic)?.partitions.iter().map(|partition| partition.replicas.len()).min()?;
        let loss = if fewest == 1 { ": its records are lost with a single disk" } else { "" };
        let wanted = target.replicas;
        (fewest < wanted).then(|| format!("{topic} has only {fewest} of {wanted} replicas ({key}){loss}"))
    });
    sentences.collect()
}

/// Logs each sentence when it becomes true. Runs until it is dropped.
pub async fn watch(broker: Arc<Broker>) {
    if !broker.config().is_broker() {
        return;
    }
    let mut told = Vec::new();
    loop {
        let image = broker.cluster.image();
        let (now, offset) = (sentences(&broker.config(), &image), image.offset());
        drop(image);
        for sentence in now.iter().filter(|sentence| !told.contains(*sentence)) {
            tracing::warn!("{sentence}. What to do: {ADVICE}");
        }
        told = now;
        broker.cluster.wait_applied(offset + 1).await;
        sleep(PAUSE).await;
    }
}
