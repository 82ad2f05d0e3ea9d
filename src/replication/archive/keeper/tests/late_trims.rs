//! A leader has asked for a trim, and a setting changes before the quorum gets the request.

use super::*;
use crate::cluster::ConfigResource;
use crate::cluster::decide::configs::{ConfigChange, ConfigOp, incremental_alter};

async fn alter(node: &Node, key: &str, value: Option<&str>) {
    let resource = if key.starts_with("log.") { ConfigResource::all_brokers() } else { ConfigResource::topic("t") };
    let op = if value.is_some() { ConfigOp::Set } else { ConfigOp::Delete };
    let changes = [(resource, [(key.into(), ConfigChange { op, value: value.map(Into::into) })].into())];

    let cluster = &node.keeper.cluster;
    let rules = cluster.config_rules(Arc::new(BrokerConfig::new(Settings::default()).unwrap()));
    let results = cluster.propose(move |image| incremental_alter(image, &rules, &changes, false)).await.unwrap();
    assert!(results[0].1.is_ok(), "{results:?}");
}

#[tokio::test(start_paused = true)]
async fn a_trim_is_refused_if_its_topic_may_keep_more_by_now() {
    let (_bucket, node, _) = with_segments(10).await;
    let mut wrong = Vec::new();
    for (key, before, after, is_refused) in [
        ("retention.ms", Some("1000"), Some("2000"), true),
        ("retention.ms", Some("1000"), Some("-1"), true),
        ("retention.ms", Some("1000"), None, true),
        ("retention.ms", None, Some("999999999999"), true),
        ("retention.bytes", Some("1000"), Some("2000"), true),
        ("log.retention.ms", Some("1000"), Some("2000"), true),
        ("log.retention.bytes", Some("1000"), None, true),
        ("log.cleanup.policy", Some("delete"), Some("compact"), true),
        ("retention.ms", Some("1000"), Some("1000"), false),
        ("retention.ms", Some("1000"), Some("999"), false),
        ("retention.bytes", Some("-1"), Some("1000"), false),
        ("segment.ms", Some("1000"), Some("2000"), false),
    ] {
        alter(&node, key, before).await;
        let leader_epoch = node.image().partition(&ID).unwrap().leader_epoch;
        let start_offset = node.archive().start_offset + 1;
        let trim = ArchiveRequest { id: ID, leader_epoch, start_offset, change: ArchiveChange::Trim(None) };

        alter(&node, key, after).await;
        let decide = move |image: &MetadataImage| archives::change(image, 1, image.broker(1).unwrap().epoch, &trim);
        let _ = node.keeper.cluster.propose(decide).await.unwrap();
        if is_refused != (node.archive().start_offset < start_offset) {
            wrong.push((key, before, after));
        }
    }
    assert_eq!(wrong, []);
}
