//! ACLs (KIP-140) are kept, and a broker without the authorizer that its configuration names does not start.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DeleteTopicsRequest, DescribeAclsRequest, DescribeClusterRequest,
    DescribeProducersRequest,
};

use crate::broker::{Embedded, Process};
use crate::client::{Client, text, topic_name};
use crate::eventually;

const VERSION: i16 = 3;
const AUTHORIZER: (&str, &str) = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");

fn create() -> CreateAclsRequest {
    let acl = AclCreation::default()
        .with_resource_type(2)
        .with_resource_name(text("orders"))
        .with_resource_pattern_type(3)
        .with_principal(text("User:ann"))
        .with_host(text("*"))
        .with_operation(3)
        .with_permission_type(3);
    CreateAclsRequest::default().with_creations(vec![acl])
}

/// The names of the resources that have ACLs.
fn resources(client: &mut Client) -> Vec<String> {
    let all = DescribeAclsRequest::default().with_resource_type_filter(1).with_pattern_type_filter(1);
    let all = all.with_resource_name_filter(None).with_principal_filter(None).with_host_filter(None);
    let answer = client.call(VERSION, &all.with_operation(1).with_permission_type(1));
    assert_eq!(answer.error_code, 0);
    answer.resources.iter().map(|resource| resource.resource_name.to_string()).collect()
}

#[test]
fn acls_outlive_a_restart_until_they_are_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let settings = [AUTHORIZER, ("super.users", "User:ANONYMOUS")];
    let broker = Process::start(folder.path(), &settings);
    let mut client = broker.client();
    assert_eq!(client.call(VERSION, &create()).results[0].error_code, 0);
    assert_eq!(resources(&mut client), ["orders"]);
    broker.terminate();

    let broker = Process::start(folder.path(), &settings);
    let mut client = broker.client();
    assert_eq!(resources(&mut client), ["orders"]);
    let all = DeleteAclsFilter::default().with_resource_type_filter(2).with_resource_name_filter(None);
    let all = all.with_principal_filter(None).with_host_filter(None).with_operation(1).with_permission_type(1);
    let deleted = client.call(VERSION, &DeleteAclsRequest::default().with_filters(vec![all]));
    assert_eq!(deleted.filter_results[0].matching_acls.len(), 1);
    assert!(resources(&mut client).is_empty());
    eventually("the log says what was deleted", || {
        let log = broker.output();
        (log.contains("ACL deleted") && log.contains("Allow User:ann Read on Topic Literal orders")).then_some(())
    });
}

#[test]
fn without_an_authorizer_there_are_no_acls() {
    let broker = Embedded::start(&[]);
    let mut client = broker.client();
    assert_eq!(client.call(VERSION, &create()).results[0].error_code, ResponseError::SecurityDisabled.code());
}

#[test]
fn a_broker_does_not_start_without_the_protection_that_it_should_have() {
    let folder = tempfile::tempdir().unwrap();
    let refusal = Process::try_start(folder.path(), &[("authorizer.class.name", "org.example.Authorizer")]);
    let Err(refusal) = refusal else { panic!("it started") };
    let message = format!("{refusal:?}");
    assert!(message.contains("authorizer.class.name") && message.contains("StandardAuthorizer"), "{message}");
}

#[test]
fn a_topic_that_is_being_created_cannot_be_deleted_without_the_right() {
    let broker = Embedded::start(&[AUTHORIZER, ("allow.everyone.if.no.acl.found", "true")]);
    let mut creator = broker.client();
    let (topic, cluster, all, delete, deny, allow) = (2, 4, 2, 6, 2, 3);
    for (kind, name) in [(topic, "*"), (cluster, "kafka-cluster")] {
        let acl = create().creations.remove(0).with_principal(text("User:*"));
        let acl = acl.with_resource_type(kind).with_resource_name(text(name));
        let rights = [(all, allow), (delete, deny)];
        let acls = rights
            .map(|(operation, permission)| acl.clone().with_operation(operation).with_permission_type(permission));
        let answer = creator.call(VERSION, &CreateAclsRequest::default().with_creations(acls.to_vec()));
        assert!(answer.results.iter().all(|one| one.error_code == 0), "{answer:?}");
    }

    let mut deleter = broker.client();
    for name in (0..20).map(|number| format!("orders-{number}")) {
        let request = DeleteTopicsRequest::default().with_topic_names(vec![topic_name(&name)]).with_timeout_ms(60_000);
        std::thread::scope(|scope| {
            let creation = scope.spawn(|| creator.create_topic(&name, 1, &[]));
            while !creation.is_finished() {
                assert_ne!(deleter.call(5, &request).responses[0].error_code, 0, "{name} is deleted");
            }
        });
    }
}

/// Ottla's own calls are tagged fields of DescribeCluster. The answer to a known one repeats its tag.
#[test]
fn a_client_without_rights_can_make_none_of_the_calls_between_nodes() {
    let broker = Embedded::start(&[AUTHORIZER]);
    let mut client = broker.client();
    // The bucket's call is parsed first, because its right depends on the task.
    let question = r#"{"id": "00000000-0000-0000-0000-000000000001", "task": "Claim"}"#;

    let mut known = 0;
    for tag in 20_000..20_200 {
        let answer = client.call(1, &DescribeClusterRequest::default().with_unknown_tagged_field(tag, question.into()));
        if answer.unknown_tagged_fields.contains_key(&tag) {
            assert_eq!(answer.error_code, ResponseError::ClusterAuthorizationFailed.code(), "{tag}: {answer:?}");
            known += 1;
        }
    }
    assert!(known >= 23, "only {known} calls were tried");
}

#[test]
fn other_brokers_need_only_cluster_action_to_read_offsets_and_producers() {
    let broker = Embedded::start(&[AUTHORIZER, ("allow.everyone.if.no.acl.found", "true")]);
    let mut admin = broker.client();
    admin.create_topic("orders", 1, &[]);
    let errors_of = |client_id: &str| {
        let mut client = broker.client().named(client_id);
        let topic = TopicRequest::default().with_name(topic_name("orders")).with_partition_indexes(vec![0]);
        let producers = client.call(0, &DescribeProducersRequest::default().with_topics(vec![topic]));
        [client.list_offset("orders", 0, -1).error_code, producers.topics[0].partitions[0].error_code]
    };
    let refused = [ResponseError::TopicAuthorizationFailed.code(); 2];

    // A resource with an ACL is closed to all others.
    assert_eq!(admin.call(VERSION, &create()).results[0].error_code, 0);
    assert_eq!(errors_of("broker-2"), [0, 0]);
    assert_eq!(errors_of("broker-service"), refused);

    let cluster = 4;
    let acl = create().creations.remove(0).with_resource_type(cluster).with_resource_name(text("kafka-cluster"));
    assert_eq!(admin.call(VERSION, &CreateAclsRequest::default().with_creations(vec![acl])).results[0].error_code, 0);
    assert_eq!(errors_of("broker-2"), refused);
}
