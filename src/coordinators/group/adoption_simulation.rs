//! Offsets that an older Kafka has stored.

use uuid::Uuid;

use super::records::{CommittedOffset, offset_record};
use super::simulation::{GROUP, World, commit_request};
use super::*;

#[tokio::test(start_paused = true)]
async fn a_topic_that_is_made_again_inherits_no_offset_that_had_no_topic_id() {
    let mut world = World::new(GroupConfig::default()).await;
    world.coordinator.commit_offsets(commit_request(GROUP, "", -1, 5)).await.unwrap();
    let as_kafka = world.coordinator.write_at(world.partition(), |shard, effects| {
        let value = CommittedOffset { topic_id: Uuid::nil(), ..shard.all_offsets().remove(0).1 };
        effects.append(offset_record(GROUP, "topic", 0, &value));
        Ok::<(), ResponseError>(())
    });
    as_kafka.await.unwrap();

    world.fail_over().await;
    assert_eq!(world.committed().await, 5);

    // No coordinator hears of the deletion.
    world.topics(|topics| topics.delete("topic"));
    world.topics(|topics| topics.create("topic", 6));
    world.fail_over().await;
    let all = world.coordinator.fetch_offsets(GROUP, FetchRequest::from_outside(None, false)).await.unwrap();
    assert!(all.is_empty(), "{all:?}");
}
