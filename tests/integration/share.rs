//! Share fetches: which partitions an answer contains, how long it waits, and what becomes of locked records whose topic is deleted.

use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::{
    DeleteGroupsRequest, FindCoordinatorRequest, GroupId, IncrementalAlterConfigsRequest, ShareFetchRequest,
    ShareFetchResponse, ShareGroupHeartbeatRequest,
};
use std::time::{Duration, Instant};
use uuid::Uuid;

use crate::broker::{Embedded, Process};
use crate::client::{Client, PLAIN, batch, text, topic_name};
use crate::eventually;

const VERSION: i16 = 1;
const MEMBER: &str = "d5a1c2e0-0000-4000-8000-000000000001";
/// Longer than any test may wait.
const LONG: Duration = Duration::from_secs(25);

struct Member {
    client: Client,
    topic_id: Uuid,
    next_epoch: i32,
}

impl Member {
    /// Joins a group, and waits until it has this many partitions.
    fn join(mut client: Client, topic: &str, topic_id: Uuid, partitions: usize) -> Self {
        client.call(3, &FindCoordinatorRequest::default().with_key(text("group")));
        let mut member_epoch = 0;
        eventually("the member has its partitions", || {
            let joins = member_epoch == 0;
            let request = ShareGroupHeartbeatRequest::default()
                .with_group_id(GroupId(text("group")))
                .with_member_id(text(MEMBER))
                .with_member_epoch(member_epoch)
                .with_subscribed_topic_names(joins.then(|| vec![topic_name(topic)]));
            let answer = client.call(VERSION, &request);
            if answer.error_code == 0 {
                member_epoch = answer.member_epoch;
            }
            let assigned = answer.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
            (assigned.map(|topic| topic.partitions.len()).sum::<usize>() == partitions).then_some(())
        });
        Self { client, topic_id, next_epoch: 0 }
    }

    fn request(&mut self, wanted: &[i32], max_wait: Duration, min_bytes: i32) -> ShareFetchRequest {
        let wanted = wanted.iter().map(|index| FetchPartition::default().with_partition_index(*index)).collect();
        let topic = FetchTopic::default().with_topic_id(self.topic_id).with_partitions(wanted);
        self.next_epoch += 1;
        ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text("group"))))
            .with_member_id(Some(text(MEMBER)))
            .with_share_session_epoch(self.next_epoch - 1)
            .with_max_wait_ms(i32::try_from(max_wait.as_millis()).unwrap())
            .with_min_bytes(min_bytes)
            .with_max_bytes(1 << 20)
            .with_max_records(100)
            .with_batch_size(100)
            .with_topics(vec![topic])
    }

    fn fetch(&mut self, wanted: &[i32], max_wait: Duration, min_bytes: i32) -> Vec<(i32, i64)> {
        let request = self.request(wanted, max_wait, min_bytes);
        answered(&self.client.call(VERSION, &request))
    }
}

/// The partitions of an answer, each with the number of its records.
fn answered(answer: &ShareFetchResponse) -> Vec<(i32, i64)> {
    assert_eq!((answer.error_code, &answer.error_message), (0, &None));
    let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
    let counted = partitions.map(|partition| {
        assert_eq!(partition.error_code, 0);
        let records = partition.acquired_records.iter();
        (partition.partition_index, records.map(|range| range.last_offset - range.first_offset + 1).sum())
    });
    counted.collect()
}

#[test]
fn a_member_learns_at_once_that_its_partitions_work() {
    let broker = Embedded::start(&[]);
    let mut writer = broker.client();
    let topic_id = writer.create_topic("jobs", 3, &[]);
    let mut member = Member::join(broker.client(), "jobs", topic_id, 3);
    let began = Instant::now();
    assert_eq!(member.fetch(&[0, 1], LONG, 0), [(0, 0), (1, 0)]);
    // Only news. A partition that is added later is news, too.
    assert_eq!(member.fetch(&[], LONG, 0), []);
    assert_eq!(member.fetch(&[2], LONG, 0), [(2, 0)]);
    writer.append("jobs", 1, batch(PLAIN, &["a", "b"]));
    assert_eq!(member.fetch(&[], LONG, 0), [(1, 2)]);
    assert!(began.elapsed() < LONG, "a fetch of 0 bytes has waited");
}

#[test]
fn a_share_fetch_waits_for_min_bytes() {
    let broker = Embedded::start(&[]);
    let mut writer = broker.client();
    let topic_id = writer.create_topic("jobs", 2, &[]);
    let mut member = Member::join(broker.client(), "jobs", topic_id, 2);
    member.fetch(&[0, 1], LONG, 0);
    let one = batch(PLAIN, &["one"]);
    let both = i32::try_from(2 * one.len()).unwrap();
    writer.append("jobs", 0, one.clone());
    let began = Instant::now();
    // One batch is too little, so it comes when the time is over.
    assert_eq!(member.fetch(&[], Duration::from_millis(300), both), [(0, 1)]);
    assert!(began.elapsed() >= Duration::from_millis(295), "after {:?}", began.elapsed());
    // What the member has got already does not count.
    writer.append("jobs", 0, one.clone());
    let request = member.request(&[], LONG, both);
    let id = member.client.send(VERSION, &request).unwrap();
    let waits = Duration::from_millis(200);
    member.client.stream.set_read_timeout(Some(waits)).unwrap();
    assert!(member.client.stream.peek(&mut [0]).is_err(), "woken by too little");
    member.client.stream.set_read_timeout(Some(crate::PATIENCE)).unwrap();
    let began = Instant::now();
    writer.append("jobs", 1, one);
    let woken = member.client.receive::<ShareFetchRequest>(VERSION, id).unwrap();
    assert_eq!(answered(&woken), [(0, 1), (1, 1)]);
    assert!(began.elapsed() < LONG, "after {:?}", began.elapsed());
}

#[test]
fn a_forgotten_partition_is_forgotten_although_the_member_answers_for_its_records() {
    let broker = Embedded::start(&[]);
    let mut writer = broker.client();
    let topic_id = writer.create_topic("jobs", 2, &[]);
    let mut member = Member::join(broker.client(), "jobs", topic_id, 2);
    member.fetch(&[0, 1], LONG, 0);
    writer.append("jobs", 0, batch(PLAIN, &["a"]));
    assert_eq!(member.fetch(&[], LONG, 1), [(0, 1)]);
    let accepts = AcknowledgementBatch::default().with_acknowledge_types(vec![1]);
    let mut last = member.request(&[0], Duration::ZERO, 0);
    last.topics[0].partitions[0].acknowledgement_batches = vec![accepts];
    last.forgotten_topics_data = vec![ForgottenTopic::default().with_topic_id(topic_id).with_partitions(vec![0])];
    assert_eq!(answered(&member.client.call(VERSION, &last)), [(0, 0)]);
    writer.append("jobs", 0, batch(PLAIN, &["b"]));
    writer.append("jobs", 1, batch(PLAIN, &["c"]));
    assert_eq!(member.fetch(&[], LONG, 0), [(1, 1)]);
}

#[test]
fn records_that_are_locked_when_their_topic_is_deleted_are_no_news() {
    let folder = tempfile::tempdir().unwrap();
    let locks = [("group.share.min.record.lock.duration.ms", "1000"), ("group.share.record.lock.duration.ms", "1000")];
    let broker = Process::start(folder.path(), &locks);
    let mut writer = broker.client();
    let topic_id = writer.create_topic("jobs", 3, &[]);
    let mut member = Member::join(broker.client(), "jobs", topic_id, 3);
    member.fetch(&[0, 1, 2], LONG, 0);
    for partition in 0..3 {
        writer.append("jobs", partition, batch(PLAIN, &["a", "b"]));
    }
    let mut locked = 0;
    eventually("the member has all records", || {
        locked += member.fetch(&[], Duration::ZERO, 1).len();
        (locked == 3).then_some(())
    });
    writer.delete_topic("jobs");
    // The locks end meanwhile.
    std::thread::sleep(Duration::from_millis(1500));
    let output = broker.output();
    assert!(!output.contains("cannot store the position"), "{output}");
}

#[test]
fn a_new_group_does_not_inherit_the_position_of_a_deleted_one() {
    let broker = Embedded::start(&[]);
    let mut admin = broker.client();
    let topic_id = admin.create_topic("jobs", 1, &[]);
    let earliest =
        AlterableConfig::default().with_name(text("share.auto.offset.reset")).with_value(Some(text("earliest")));
    let group = AlterConfigsResource::default().with_resource_type(32).with_resource_name(text("group"));
    admin.call(1, &IncrementalAlterConfigsRequest::default().with_resources(vec![group.with_configs(vec![earliest])]));
    admin.append("jobs", 0, batch(PLAIN, &["a"]));

    let mut old = Member::join(broker.client(), "jobs", topic_id, 1);
    assert_eq!(old.fetch(&[0], LONG, 1), [(0, 1)]);
    let mut accepting = old.request(&[0], Duration::ZERO, 0);
    accepting.topics[0].partitions[0].acknowledgement_batches =
        vec![AcknowledgementBatch::default().with_acknowledge_types(vec![1])];
    old.client.call(VERSION, &accepting);

    // Its connection and its session stay.
    let group_id = GroupId(text("group"));
    let leaving = ShareGroupHeartbeatRequest::default().with_group_id(group_id.clone()).with_member_id(text(MEMBER));
    admin.call(VERSION, &leaving.with_member_epoch(-1));
    let deleted = admin.call(2, &DeleteGroupsRequest::default().with_groups_names(vec![group_id]));
    assert_eq!(deleted.results[0].error_code, 0);

    let mut new = Member::join(broker.client(), "jobs", topic_id, 1);
    assert_eq!(new.fetch(&[0], LONG, 0), [(0, 1)]);
}
