//! Memory stays within its budgets, whatever clients ask for and however slowly they read.

use std::io::Write;

use bytes::Bytes;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_response::PartitionData;

use crate::broker::Process;
use crate::client::{Client, FETCH, PLAIN, batch_at, decode, fetch_request};
use crate::eventually;

const MIB: usize = 1 << 20;
const READERS: usize = 60;
const WRITTEN: usize = 48;

/// The process's peak resident memory.
fn peak_bytes(broker: &Process) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", broker.id())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<usize>().unwrap() * 1024
}

/// A fetch of everything.
fn all_of_it(topic: &str) -> FetchRequest {
    let mut request = fetch_request(&[(topic, 0, 0)], 0, 0);
    request.max_bytes = (64 * MIB) as i32;
    request.topics[0].partitions[0].partition_max_bytes = (64 * MIB) as i32;
    request
}

/// A broker with little memory for records, and with records on disk, each in its own run.
fn with_cold_records(folder: &std::path::Path, records: usize, record_bytes: usize, read_memory: &str) -> Process {
    let small = [
        ("ottla.store.tail.memory.bytes", "1048576"),
        ("ottla.store.read.memory.bytes", read_memory),
        ("ottla.sync.single.replica", "false"),
        // Data that a client does not read stays in the broker, not in the kernel.
        ("socket.send.buffer.bytes", "65536"),
    ];
    let broker = Process::start(folder, &small);
    let mut client = broker.client();
    client.create_topic("cold", 1, &[]);
    let value = Bytes::from(vec![b'v'; record_bytes]);
    for n in 0..records {
        assert_eq!(client.append("cold", 0, batch_at(PLAIN, &[(1, value.clone())])), n as i64);
    }
    broker
}

/// Clients that ask for everything and do not read the answer.
fn silent_readers(broker: &Process, count: usize) -> Vec<Client> {
    let ask = |_| {
        let mut client = broker.client();
        socket2::SockRef::from(&client.stream).set_recv_buffer_size(64 << 10).unwrap();
        client.send(FETCH, &all_of_it("cold")).unwrap();
        client
    };
    let silent = (0..count).map(ask).collect();
    std::thread::sleep(std::time::Duration::from_secs(1));
    silent
}

#[test]
fn slow_readers_of_cold_records_keep_within_the_memory_for_reading_and_all_get_on() {
    let folder = tempfile::tempdir().unwrap();
    let broker = with_cold_records(folder.path(), WRITTEN, MIB - 1000, "33554432");
    let before = peak_bytes(&broker);
    let mut readers: Vec<(Client, i32)> = (0..READERS)
        .map(|_| {
            let mut client = broker.client();
            let id = client.send(FETCH, &all_of_it("cold")).unwrap();
            (client, id)
        })
        .collect();
    // Fill the sockets with answers. Other clients must not notice.
    std::thread::sleep(std::time::Duration::from_secs(1));
    let mut other = broker.client();
    let value = Bytes::from(vec![b'w'; 1000]);
    assert_eq!(other.append("cold", 0, batch_at(PLAIN, &[(1, value)])), WRITTEN as i64);
    // Each client gets its answer.
    std::thread::scope(|threads| {
        for (reader, id) in &mut readers {
            threads.spawn(move || {
                let response = reader.receive::<FetchRequest>(FETCH, *id).unwrap();
                let data = &response.responses[0].partitions[0];
                assert_eq!(data.error_code, 0);
                let records = decode(data.records.clone().unwrap_or_default());
                assert!(!records.is_empty() && records.iter().zip(0..).all(|(record, n)| record.offset == n));
            });
        }
    });
    let grown = peak_bytes(&broker).saturating_sub(before);
    // 60 times 48 MiB were requested. Data that is sent from files uses memory only while its checksum is checked.
    assert!(grown < 32 * MIB, "{READERS} readers made the broker {} MiB larger", grown / MIB);
}

fn client_reads(broker: &Process) -> Bytes {
    let mut client = broker.client();
    // It may wait behind several silent readers, and each of them keeps its memory for 10 s.
    client.stream.set_read_timeout(Some(4 * crate::PATIENCE)).unwrap();
    let response = client.call(FETCH, &all_of_it("cold"));
    response.responses[0].partitions[0].records.clone().unwrap_or_default()
}

#[test]
fn readers_that_stop_reading_hold_no_memory_for_records_from_files() {
    let folder = tempfile::tempdir().unwrap();
    let broker = with_cold_records(folder.path(), WRITTEN, MIB - 1000, "4194304");
    let silent = silent_readers(&broker, READERS);
    assert!(!client_reads(&broker).is_empty());
    assert!(!broker.output().contains("did not read its replies"), "{}", broker.output());
    drop(silent);
}

#[test]
fn readers_that_stop_reading_are_closed_when_others_wait() {
    let folder = tempfile::tempdir().unwrap();
    // These records are too short to be sent from files, so copies fill the memory.
    let broker = with_cold_records(folder.path(), 1000, 8000, "4194304");
    // More clients than fit into the memory.
    let silent = silent_readers(&broker, 8);
    eventually("somebody gives way", || {
        assert!(!client_reads(&broker).is_empty());
        broker.output().contains("did not read its replies").then_some(())
    });
    // A client whose connection was closed can come back.
    drop(silent);
    assert!(!client_reads(&broker).is_empty());
}

#[test]
fn records_deleted_while_they_are_sent_arrive_complete() {
    let folder = tempfile::tempdir().unwrap();
    let broker = with_cold_records(folder.path(), WRITTEN, MIB - 1000, "33554432");
    let mut reader = broker.client();
    socket2::SockRef::from(&reader.stream).set_recv_buffer_size(64 << 10).unwrap();
    let id = reader.send(FETCH, &all_of_it("cold")).unwrap();
    reader.stream.peek(&mut [0]).expect("the answer begins");
    let mut other = broker.client();
    other.delete_topic("cold");
    // Another topic uses the free space.
    other.create_topic("next", 1, &[]);
    let value = Bytes::from(vec![b'w'; MIB - 1000]);
    for _ in 0..WRITTEN {
        other.append("next", 0, batch_at(PLAIN, &[(1, value.clone())]));
    }
    let response = reader.receive::<FetchRequest>(FETCH, id).unwrap();
    let records = decode(response.responses[0].partitions[0].records.clone().unwrap_or_default());
    assert!(records.len() > 1);
    assert!(records.iter().all(|record| record.value.as_ref().is_some_and(|value| value.iter().all(|b| *b == b'v'))));
}

/// A broker that has started again, so that all its records are on disk. The partitions of the topic `many` have taken turns.
fn with_many_partitions(folder: &std::path::Path, partitions: i32, records: usize) -> Process {
    let settings = [("ottla.sync.single.replica", "false")];
    let broker = Process::start(folder, &settings);
    let mut client = broker.client();
    client.create_topic("many", partitions, &[]);
    for _ in 0..records {
        for partition in 0..partitions {
            client.append("many", partition, batch_at(PLAIN, &[(1, Bytes::from(vec![partition as u8; 10_000]))]));
        }
    }
    assert!(broker.terminate().0.success());
    let broker = Process::start(folder, &settings);
    let is_served = |partition| broker.client().list_offset("many", partition, -1).offset == records as i64;
    eventually("all partitions are served", || (0..partitions).all(is_served).then_some(()));
    broker
}

/// Fetches each partition from its offset, and moves the offsets on. Returns how many records each has got.
fn fetch_many(client: &mut Client, offsets: &mut [i64], max_bytes: usize) -> Vec<usize> {
    let wanted: Vec<_> = (0..).zip(&*offsets).map(|(partition, offset)| ("many", partition, *offset)).collect();
    let mut request = fetch_request(&wanted, 0, 0);
    request.max_bytes = max_bytes as i32;
    request
        .topics
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
        .for_each(|one| one.partition_max_bytes = MIB as i32);
    let response = client.call(FETCH, &request);
    let take = |(data, offset): (&PartitionData, &mut i64)| {
        let records = decode(data.records.clone().unwrap_or_default());
        for record in &records {
            assert_eq!(record.offset, *offset);
            assert!(record.value.as_deref() == Some(&[data.partition_index as u8; 10_000][..]));
            *offset += 1;
        }
        records.len()
    };
    response.responses.iter().flat_map(|topic| &topic.partitions).zip(offsets).map(take).collect()
}

#[test]
fn partitions_on_disk_take_only_as_much_of_a_fetchs_limit_as_they_return() {
    let folder = tempfile::tempdir().unwrap();
    let broker = with_many_partitions(folder.path(), 40, 3);
    let mut client = broker.client();
    assert_eq!(fetch_many(&mut client, &mut [0; 40], 4 * MIB), [3; 40]);
    // A record takes a little more than its 10,000 bytes.
    for (max_bytes, fitting) in [(MIB + 100_000, 114), (MIB, 104), (100_000, 9)] {
        let got: usize = fetch_many(&mut client, &mut [0; 40], max_bytes).iter().sum();
        assert!((fitting - 3..=fitting).contains(&got), "{got} records in {max_bytes} bytes");
    }
}

#[test]
fn a_reader_that_stops_in_a_scan_keeps_its_records_while_others_go_on() {
    const RECORDS: usize = 250;
    let folder = tempfile::tempdir().unwrap();
    let broker = with_many_partitions(folder.path(), 20, RECORDS);
    let mut silent = broker.client();
    socket2::SockRef::from(&silent.stream).set_recv_buffer_size(64 << 10).unwrap();
    let wanted: Vec<_> = (0..20).map(|partition| ("many", partition, 0)).collect();
    let id = silent.send(FETCH, &fetch_request(&wanted, 0, 0)).unwrap();
    silent.stream.peek(&mut [0]).expect("the answer begins");
    let (mut client, mut offsets) = (broker.client(), [0; 20]);
    while offsets != [RECORDS as i64; 20] {
        assert!(fetch_many(&mut client, &mut offsets, 50 * MIB).iter().any(|records| *records > 0));
    }
    let response = silent.receive::<FetchRequest>(FETCH, id).unwrap();
    let first = &response.responses[0].partitions[0];
    let records = decode(first.records.clone().unwrap_or_default());
    assert!(records.len() > 1 && records.iter().zip(0..).all(|(record, n)| record.offset == n));
    // Decoding compares the checksums.
    let all = response.responses.iter().flat_map(|topic| &topic.partitions);
    assert!(all.map(|data| decode(data.records.clone().unwrap_or_default()).len()).sum::<usize>() > records.len());
}

#[test]
fn a_batch_larger_than_all_memory_for_reading_is_read_alone() {
    let folder = tempfile::tempdir().unwrap();
    let small = [
        ("ottla.store.tail.memory.bytes", "1048576"),
        ("ottla.store.read.memory.bytes", "2097152"),
        ("message.max.bytes", "10000000"),
    ];
    let broker = Process::start(folder.path(), &small);
    let mut client = broker.client();
    client.create_topic("large", 2, &[]);
    let value = Bytes::from(vec![b'v'; 5 * MIB]);
    for partition in [0, 0, 1] {
        client.append("large", partition, batch_at(PLAIN, &[(1, value.clone())]));
    }
    // Both partitions are requested. One fits, the other comes next.
    let response = client.call(FETCH, &fetch_request(&[("large", 0, 1), ("large", 1, 0)], 0, 0));
    let lengths: Vec<usize> =
        response.responses[0].partitions.iter().map(|data| data.records.as_ref().map_or(0, Bytes::len)).collect();
    assert!(lengths[0] > 5 * MIB && lengths[1] == 0, "{lengths:?}");
    assert_eq!(client.read_all("large", 0, 0).len(), 2);
    assert_eq!(client.read_all("large", 1, 0).len(), 1);
}

#[test]
fn clients_that_only_announce_large_requests_do_not_block_others() {
    let folder = tempfile::tempdir().unwrap();
    let broker = Process::start(folder.path(), &[("queued.max.request.bytes", "104857600")]);
    broker.client().create_topic("topic", 1, &[]);
    let mut wait = fetch_request(&[("topic", 0, 0)], 60_000, 16 << 20);
    wait.topics[0].partitions[0].partition_max_bytes = 16 << 20;
    let mut silent = Vec::new();
    for count in [40, 400] {
        while silent.len() < count {
            let mut client = broker.client();
            client.send(FETCH, &wait).unwrap();
            client.stream.write_all(&100_000_000_i32.to_be_bytes()).unwrap();
            silent.push(client);
        }
        // Several requests, so that the broker has surely read the announced lengths before the last one.
        for length in [10, 500_000, 10] {
            let value = Bytes::from(vec![b'v'; length]);
            broker.client().append("topic", 0, batch_at(PLAIN, &[(1, value)]));
        }
    }
}

#[test]
fn producers_that_send_more_than_the_memory_are_all_served() {
    const PRODUCERS: usize = 24;
    const LENGTH: usize = 20 * MIB;
    let folder = tempfile::tempdir().unwrap();
    let limits = [
        ("queued.max.request.bytes", "31457280"),
        ("socket.request.max.bytes", "31457280"),
        ("message.max.bytes", "31457280"),
        ("ottla.sync.single.replica", "false"),
        // This is about the memory for requests.
        ("ottla.store.tail.memory.bytes", "33554432"),
    ];
    let broker = Process::start(folder.path(), &limits);
    broker.client().create_topic("topic", 1, &[]);
    let before = peak_bytes(&broker);
    std::thread::scope(|threads| {
        for _ in 0..PRODUCERS {
            threads.spawn(|| {
                let value = Bytes::from(vec![b'v'; LENGTH]);
                broker.client().append("topic", 0, batch_at(PLAIN, &[(1, value)]))
            });
        }
    });
    assert_eq!(broker.client().list_offset("topic", 0, -1).offset, PRODUCERS as i64);
    let grown = peak_bytes(&broker).saturating_sub(before);
    // The requests take 30 MiB, the newest records twice 32 MiB while the disk is slow, and the allocator frees late.
    assert!(grown < PRODUCERS * LENGTH / 2, "{PRODUCERS} producers made the broker {} MiB larger", grown / MIB);
}

#[test]
fn a_request_cannot_multiply_its_answer_by_repeating_a_name() {
    use kafka_protocol::messages::{DescribeGroupsRequest, GroupId};

    let broker = crate::broker::Embedded::start(&[]);
    for (asked, answered) in [(2, 2), (1000, 8)] {
        let request = DescribeGroupsRequest::default().with_groups(vec![GroupId("group".into()); asked]);
        assert_eq!(broker.client().call(5, &request).groups.len(), answered);
    }
}

#[test]
fn a_request_cannot_multiply_its_answer_by_repeating_a_partition() {
    use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
    use kafka_protocol::messages::{GroupId, OffsetFetchRequest, TopicName};

    let broker = crate::broker::Embedded::start(&[]);
    let topic = |index| {
        OffsetFetchRequestTopic::default().with_name(TopicName("topic".into())).with_partition_indexes(vec![index])
    };
    let repeated = vec![topic(0); 1000];
    let distinct = (0..1000).map(topic).collect();
    for (asked, answered) in [(repeated, 8), (distinct, 1000)] {
        let request = OffsetFetchRequest::default().with_group_id(GroupId("group".into())).with_topics(Some(asked));
        // Version 1 names each partition, also while the coordinator loads.
        let topics = broker.client().call(1, &request).topics;
        assert_eq!(topics.iter().map(|topic| topic.partitions.len()).sum::<usize>(), answered);
    }
}

#[test]
fn repeated_partitions_are_limited_in_a_request_for_several_groups() {
    use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
    use kafka_protocol::messages::{FindCoordinatorRequest, GroupId, OffsetFetchRequest, TopicName};

    let broker = crate::broker::Embedded::start(&[]);
    let mut client = broker.client();
    client.create_topic("topic", 1, &[]);
    let topic =
        OffsetFetchRequestTopics::default().with_name(TopicName("topic".into())).with_partition_indexes(vec![0; 1000]);
    let group =
        OffsetFetchRequestGroup::default().with_group_id(GroupId("group".into())).with_topics(Some(vec![topic]));
    let request = OffsetFetchRequest::default().with_groups(vec![group]);

    let answer = eventually("the coordinator has loaded", || {
        client.call(1, &FindCoordinatorRequest::default().with_key("group".into()));
        client.call(8, &request).groups.pop().filter(|group| group.error_code == 0)
    });
    assert_eq!(answer.topics[0].partitions.len(), 8);
}

#[test]
fn a_request_may_name_a_resource_once_for_each_of_its_keys() {
    use kafka_protocol::messages::DescribeConfigsRequest;
    use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;

    let broker = crate::broker::Embedded::start(&[]);
    let mut client = broker.client();
    client.create_topic("topic", 1, &[]);
    let topic = DescribeConfigsResource::default().with_resource_type(2).with_resource_name("topic".into());
    let mut names = |resources| -> Vec<_> {
        let results = client.call(4, &DescribeConfigsRequest::default().with_resources(resources)).results;
        results.into_iter().flat_map(|result| result.configs).map(|entry| entry.name).collect()
    };

    let all = names(vec![topic.clone()]);
    let one_by_one: Vec<_> =
        all.iter().map(|key| topic.clone().with_configuration_keys(Some(vec![key.clone()]))).collect();
    assert!(all.len() > 8);
    assert_eq!(names(one_by_one.clone()), all);
    assert_eq!(names(vec![one_by_one[0].clone(); 100]).len(), 8);
    assert_eq!(names(vec![topic; 100]).len(), 8 * all.len());
}
