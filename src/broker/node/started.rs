//! Log lines of Kafka's start. Testcontainers' modules and other scripts wait for them on standard output.
//!
//! Only written in a container that replaces a Kafka image, and only when they are true: the listeners accept
//! connections and the partitions have leaders.

use crate::config::{BrokerConfig, ContainerImage};
use tracing::info;

/// Writes the lines that a Kafka broker logs after its start.
pub(super) fn log_kafka_lines(config: &BrokerConfig) {
    let Some(image) = config.static_settings().container_image() else { return };
    let id = config.node_id;
    if image == ContainerImage::Confluent {
        // The Rust module waits for this line with Confluent's image from the time of ZooKeeper. Then it changes
        // advertised.listeners.
        info!("Creating new log files as records come");
        log_address_change(config);
    }
    // KRaft's lines (Kafka 3.x and 4.x).
    info!("[BrokerLifecycleManager id={id}] The broker has been unfenced. Transitioning from RECOVERY to RUNNING.");
    info!("[KafkaRaftServer nodeId={id}] Kafka Server started (kafka.server.KafkaRaftServer)");
    // The line from the time of ZooKeeper.
    info!("[KafkaServer id={id}] started (kafka.server.KafkaServer)");
}

/// Writes the second line that the Rust module waits for. It then expects that clients receive the changed
/// advertised.listeners. Kafka writes this line five seconds after its start, when that is usually true.
pub(super) fn log_address_change(config: &BrokerConfig) {
    let is_confluent = config.static_settings().container_image() == Some(ContainerImage::Confluent);
    if is_confluent && config.dynamic_broker().contains_key("advertised.listeners") {
        info!("Checking need to trigger auto leader balancing: each partition is led by the broker that has it");
    }
}
