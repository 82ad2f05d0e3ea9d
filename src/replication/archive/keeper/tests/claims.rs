//! What a claim keeps of the records that the cluster has never had.

use super::*;
use crate::cluster::metadata::doubted_numbers;

async fn commit(node: &Node, record: Record) {
    node.keeper.cluster.propose(|_| Decision { records: vec![record], reply: () }).await.unwrap();
}

/// A cluster that has gone on from a backup. It uploads, but deletes nothing.
async fn restored() -> (MemoryBucket, Node) {
    let (bucket, node, _) = with_segments(0).await;
    commit(&node, Record::FeatureLevelChanged { name: FEATURE.into(), level: 7 }).await;
    commit(&node, Record::OwnerChanged(OwnerChange::Restored)).await;
    rest().await;
    (bucket, node)
}

/// The objects must outlast a claim and this keeper's memory, and go when a person gives them up.
async fn check_kept(bucket: &MemoryBucket, node: &Node, kept: &[String]) {
    let left = || kept.iter().filter(|key| bucket.keys().contains(key)).count();
    sleep(2 * SWEEP_INTERVAL).await;
    assert_eq!(left(), kept.len());

    *node.keeper.term.lock() = Term::default();
    node.register().await;
    sleep(2 * SWEEP_INTERVAL).await;
    assert_eq!(left(), kept.len());

    node.lose_records().await;
    rest().await;
    assert_eq!((left(), doubted_numbers::get(&node.image(), ID)), (0, None));
}

#[tokio::test(start_paused = true)]
async fn a_claim_keeps_forgotten_topics_and_partitions_and_overwritten_offsets() {
    let (bucket, node) = restored().await;
    let key_of = |topic_id, partition| Segment::default().key(TopicIdPartition { topic_id, partition });
    let forgotten = key_of(ID.topic_id, 1);
    let of_unknown_topic = key_of(Uuid::from_u128(5), 0);
    for key in [&forgotten, &of_unknown_topic] {
        bucket.put(key, Vec::new()).await.unwrap();
    }
    let overwritten = node.upload_block(batch_with(1)).await.oldest.key(ID);
    let own = node.upload_block(batch_with(2)).await;
    node.change(0, ArchiveChange::Commit(Box::new(own))).await;

    node.keeper.claim().await.unwrap();
    check_kept(&bucket, &node, &[of_unknown_topic, forgotten, overwritten]).await;
}

/// A partition that was added again uses the same numbers and leader epochs.
#[tokio::test(start_paused = true)]
async fn a_claim_keeps_an_object_that_a_compacted_log_has_passed_or_will_pass() {
    for is_passed in [true, false] {
        let (bucket, node) = restored().await;
        let of_original = node.upload_block(batch_with(1)).await.oldest;
        for _ in 0..2 * usize::from(is_passed) {
            node.rewrite_whole_log().await;
        }

        let report = node.keeper.claim().await.unwrap();
        for _ in 0..2 {
            node.rewrite_whole_log().await;
        }
        let outdated = node.rewrite_whole_log().await;
        node.rewrite_whole_log().await;
        check_kept(&bucket, &node, &keys(&[of_original])).await;
        assert_eq!(report.at_risk_count, 1);
        assert!(!bucket.keys().contains(&outdated.key(ID)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_claim_keeps_an_object_with_the_number_and_offsets_of_a_compacted_log() {
    let (bucket, node) = restored().await;
    let of_original = node.upload_block(batch_with(1)).await.oldest;
    node.rewrite_whole_log().await;

    let report = node.keeper.claim().await.unwrap();
    check_kept(&bucket, &node, &keys(&[of_original])).await;
    assert_eq!(report.at_risk_count, 1);
}

#[tokio::test(start_paused = true)]
async fn a_claim_keeps_an_object_from_before_the_first_number_of_a_tiered_chain() {
    let (bucket, node) = restored().await;
    let of_original = node.upload_block(batch_with(1)).await.oldest;
    node.change(1, ArchiveChange::Trim(None)).await;
    node.add(1).await;

    let report = node.keeper.claim().await.unwrap();
    check_kept(&bucket, &node, &keys(&[of_original])).await;
    assert_eq!(report.at_risk_count, 1);
}

#[tokio::test(start_paused = true)]
async fn a_kept_object_goes_when_the_topic_has_deleted_its_offsets() {
    let (bucket, node) = restored().await;
    node.upload_block(batch_with(1)).await;
    let own = node.add(2).await;

    node.keeper.claim().await.unwrap();
    node.trim_to(own[1]).await;
    sleep(2 * SWEEP_INTERVAL).await;
    assert_eq!(within(&bucket, SEGMENTS), keys(&own[1..]));
}

#[tokio::test(start_paused = true)]
async fn a_claim_gives_up_no_object_that_becomes_foreign_later() {
    let (bucket, node) = restored().await;
    let reported = node.upload_block(batch_with(1)).await.oldest;
    node.add(2).await;
    node.lose_records().await;

    let later = node.upload_block(batch_with(1)).await.oldest;
    node.add(1).await;
    sleep(2 * SWEEP_INTERVAL).await;
    assert!(!bucket.keys().contains(&reported.key(ID)));
    assert_eq!(node.keeper.check(false, |_| {}).await.unwrap().rest.foreign_objects, 1);
    check_kept(&bucket, &node, &keys(&[later])).await;
}
