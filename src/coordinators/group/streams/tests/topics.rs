//! The topics of an application: which ones are missing, and how many partitions they have.

use super::*;
use crate::group::streams::topology::configure;

#[test]
fn an_application_waits_for_its_topics() {
    let mut bench = Bench::new(&[]);
    let joined = bench.join("a");
    let status = &joined.status[0];
    assert_eq!((codes(&joined), &*status.status_detail), (vec![1], "Source topics lines are missing."));
    assert_eq!((bench.group.state(), bench.group.problem()), (StreamsState::NotReady, Some(&*status.status_detail)));
    bench.create("lines", 3);
    let beat = bench.beat("a").unwrap();
    let detail = "Internal topics are missing: counts-changelog, words-repartition";
    assert_eq!((codes(&beat), &*beat.status[0].status_detail), (vec![3], detail));
    let sizes: Vec<_> = beat.missing.iter().map(|topic| (topic.num_partitions, topic.replication_factor)).collect();
    assert_eq!((sizes, beat.missing[0].configs[0].name.as_str()), (vec![(3, -1); 2], "cleanup.policy"));
    bench.create("counts-changelog", 3);
    bench.create("words-repartition", 2);
    let beat = bench.beat("a").unwrap();
    let detail = "Existing topic counts-changelog has different number of partitions: expected 2, found 3";
    assert_eq!((codes(&beat), &*beat.status[0].status_detail), (vec![2], detail));
    assert_eq!(bench.active("a"), 0);
    let delta = bench.topics.grow("words-repartition", 1);
    bench.view = bench.view.next(bench.topics.image.clone(), &delta);
    assert_eq!(codes(&bench.beat("a").unwrap()), NOTHING);
    assert_eq!((bench.active("a"), bench.group.state()), (6, StreamsState::Stable));
}

fn repartition(name: &str, partitions: i32) -> TopicInfo {
    TopicInfo { name: name.into(), partitions, ..TopicInfo::default() }
}

/// Two topics are joined. `own` are repartition topics with their fixed numbers of partitions.
fn join_of(sources: &[&str], own: &[(&str, i32)]) -> Topology {
    let writer = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["source".into()],
        repartition_sink_topics: own.iter().map(|(name, _)| (*name).into()).collect(),
        ..Subtopology::default()
    };
    let index = |count: usize| (0..count as i16).collect();
    let join = Subtopology {
        subtopology_id: "1".into(),
        source_topics: sources.iter().map(|name| (*name).into()).collect(),
        repartition_source_topics: own.iter().map(|(name, partitions)| repartition(name, *partitions)).collect(),
        copartition_groups: vec![CopartitionGroup {
            source_topics: index(sources.len()),
            source_topic_regex: Vec::new(),
            repartition_source_topics: index(own.len()),
        }],
        ..Subtopology::default()
    };
    Topology { epoch: 0, subtopologies: vec![writer, join] }
}

#[test]
fn joined_topics_have_the_same_number_of_partitions() {
    let topics = TestTopics::with(&[("source", 4), ("two", 2), ("three", 3)]);
    let counts = |topology: &Topology| {
        let configured = configure(topology, &topics.image).unwrap();
        let created = configured.missing.iter().map(|topic| topic.num_partitions).collect::<Vec<_>>();
        (created, configured.problem.map(|problem| problem.status_detail))
    };
    assert_eq!(counts(&join_of(&["two"], &[("r", 0)])).0, [2]);
    assert_eq!(counts(&join_of(&[], &[("r", 0), ("s", 0)])).0, [4, 4]);
    assert_eq!(counts(&join_of(&[], &[("r", 7), ("s", 0)])).0, [7, 7]);
    let differ = "Following topics do not have the same number of partitions: [{three=3, two=2}]";
    assert_eq!(counts(&join_of(&["two", "three"], &[])).1.unwrap(), differ);
    assert_eq!(
        counts(&join_of(&["two"], &[("r", 3)])).1.unwrap(),
        "Number of partitions [3] of repartition topic [r] doesn't match number of partitions [2] of the source topic."
    );
    assert!(counts(&join_of(&[], &[("r", 7), ("s", 8)])).1.unwrap().ends_with("[{r=7, s=8}]"));
}

#[test]
fn a_topology_that_makes_no_sense_is_refused() {
    let topics = TestTopics::with(&[("source", 1)]);
    let code = |topology: &Topology| configure(topology, &topics.image).unwrap_err().code;
    // Nobody writes to its only source.
    let mut unwritten = join_of(&[], &[("r", 0)]);
    unwritten.subtopologies.remove(0);
    assert_eq!(code(&unwritten), ResponseError::StreamsInvalidTopology);
    let mut circle = join_of(&[], &[("r", 0)]);
    circle.subtopologies[0].source_topics.clear();
    assert_eq!(code(&circle), ResponseError::StreamsInvalidTopology);
    let mut outside = join_of(&["source"], &[]);
    outside.subtopologies[1].copartition_groups[0].source_topics = vec![-1];
    assert_eq!(code(&outside), ResponseError::StreamsInvalidTopology);
}
