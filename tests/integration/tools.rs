//! Command line tools against a real broker.

use crate::broker::command;

/// Runs command lines of a tool on a new broker, and returns the JSON of each.
async fn documents(lines: &'static [&'static [&'static str]]) -> Vec<serde_json::Value> {
    let broker = ottla::EmbeddedBroker::start().await.unwrap();
    let bootstrap = broker.bootstrap().to_owned();
    let ran = tokio::task::spawn_blocking(move || {
        let mut documents = Vec::new();
        for line in lines {
            let ran = command(line).args(["--bootstrap-server", &bootstrap]).output().unwrap();
            let (out, err) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
            assert_eq!((ran.status.code(), &*err), (Some(0), ""), "{line:?}: {out}");
            documents.push(serde_json::from_str(&out).unwrap_or(serde_json::Value::Null));
        }
        documents
    });
    let documents = ran.await.unwrap();
    broker.stop().await;
    documents
}

#[tokio::test]
async fn json_output_matches_the_text_output() {
    let error_text = documents(&[
        &["topics", "--create", "--topic", "letters", "--partitions", "2", "--config", "retention.ms=5000"],
        &["topics", "--list", "--output", "json"],
        &["topics", "--describe", "--output=json"],
        &["topics", "--describe", "--under-replicated-partitions", "--output=json"],
        &["configs", "--describe", "--topic", "letters", "--output", "json"],
        &["broker-api-versions", "--output", "json"],
        &["cluster", "list-endpoints", "--output", "json"],
    ])
    .await;
    let [_, list, topics, none, configs, versions, endpoints] = error_text.as_slice() else { panic!("{error_text:?}") };
    assert_eq!(list.to_string(), r#"["letters"]"#);
    assert_eq!(topics[0]["topic"], "letters");
    assert_eq!(topics[0]["configs"]["retention.ms"], "5000");
    assert_eq!(topics[0]["partitions"].as_array().unwrap().len(), 2);
    assert_eq!(topics[0]["partitions"][1]["partition"], 1);
    assert_eq!(none[0]["partitions"].as_array().unwrap().len(), 0);
    assert_eq!(configs[0]["entityName"], "letters");
    assert_eq!(configs[0]["configs"][0]["name"], "retention.ms");
    assert!(versions[0]["apis"].as_array().unwrap().iter().any(|api| api["name"] == "Produce"));
    assert_eq!(endpoints[0]["endpointType"], "broker");
}
