# promtool test rules deploy/prometheus/ottla.test.yml
rule_files:
  - ottla.rules.yml

evaluation_interval: 1m
# Without this order, an alert may use the recorded series of now or of a minute ago.
group_eval_order: [ottla.recording, ottla.alerts]

tests:
  - name: rates leave out the topics' own series and fetches' second names
    interval: 1m
    input_series:
      - series: kafka_server_brokertopicmetrics_messagesin_total{instance="a"}
        values: 0+600x10
      - series: kafka_server_brokertopicmetrics_messagesin_total{instance="a", topic="t"}
        values: 0+600x10
      - series: kafka_network_requestmetrics_requests_total{instance="a", request="Fetch", version="17"}
        values: 0+60x10
      - series: kafka_network_requestmetrics_requests_total{instance="a", request="Fetch", version="12"}
        values: 0+60x10
      - series: kafka_network_requestmetrics_requests_total{instance="a", request="FetchConsumer", version="17"}
        values: 0+60x10
      - series: kafka_network_requestmetrics_errors_total{instance="a", request="Produce", error="NONE"}
        values: 0+60x10
      - series: kafka_network_requestmetrics_errors_total{instance="a", request="Produce", error="MESSAGE_TOO_LARGE"}
        values: 0+6x10
    promql_expr_test:
      - expr: instance:ottla_messages_in:rate5m
        eval_time: 10m
        exp_samples:
          - labels: instance:ottla_messages_in:rate5m{instance="a"}
            value: 10
      - expr: instance_request:ottla_requests:rate5m
        eval_time: 10m
        exp_samples:
          - labels: instance_request:ottla_requests:rate5m{instance="a", request="Fetch"}
            value: 2
      - expr: instance_request:ottla_errors:rate5m
        eval_time: 10m
        exp_samples:
          - labels: instance_request:ottla_errors:rate5m{instance="a", request="Produce"}
            value: 0.1

  - name: a group that falls back sets off an alarm, one that catches up or waits does not
    interval: 1m
    input_series:
      - series: kafka_consumergroup_lag_sum{consumergroup="behind", topic="t"}
        values: 20000+100x60
      - series: kafka_consumergroup_lag_sum{consumergroup="catching-up", topic="t"}
        values: 90000-1000x60
      - series: kafka_consumergroup_lag_sum{consumergroup="small", topic="t"}
        values: 0+1x60
    alert_rule_test:
      - eval_time: 10m
        alertname: OttlaConsumerLagGrows
        exp_alerts: []
      - eval_time: 40m
        alertname: OttlaConsumerLagGrows
        exp_alerts:
          - exp_labels: {severity: warning, consumergroup: behind}
            exp_annotations:
              summary: "Group behind is 24k records behind, and its lag grows"
              description: "It has not caught up in the last 15 minutes. /lag lists the partitions. Check whether a member is stuck or the group needs more members."

  - name: a group that nobody consumes for
    interval: 1m
    input_series:
      - series: kafka_consumergroup_members{instance="a", consumergroup="left"}
        values: 0x40
      - series: kafka_consumergroup_lag_sum{instance="a", consumergroup="left", topic="t"}
        values: 0+5x40
      - series: kafka_consumergroup_members{instance="a", consumergroup="done"}
        values: 0x40
      - series: kafka_consumergroup_lag_sum{instance="a", consumergroup="done", topic="t"}
        values: 0x40
    alert_rule_test:
      - eval_time: 30m
        alertname: OttlaGroupWithoutMembers
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, consumergroup: left}
            exp_annotations:
              summary: "Group left has no members, but new records arrive"
              description: "The group has committed offsets but no members. Start its consumers, or delete it if it is no longer needed (kafka-consumer-groups --delete)."

  - name: in-sync replicas
    interval: 1m
    input_series:
      - series: kafka_server_replicamanager_underreplicatedpartitions{instance="a"}
        values: 0 0 3x20
      - series: kafka_server_replicamanager_underminisrpartitioncount{instance="a"}
        values: 0 0 0 2x20
      - series: kafka_controller_controllerstats_uncleanleaderelections_total{instance="a"}
        values: 0x10 1x10
    alert_rule_test:
      - eval_time: 5m
        alertname: OttlaUnderReplicated
        exp_alerts: []
      - eval_time: 8m
        alertname: OttlaUnderReplicated
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "3 partitions led by a have replicas out of sync"
              description: "Another broker is down or too slow. New records have fewer copies than configured."
      - eval_time: 5m
        alertname: OttlaUnderMinIsr
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "2 partitions led by a refuse acks=all"
              description: "Fewer replicas are in sync than min.insync.replicas requires. Producers with acks=all receive NOT_ENOUGH_REPLICAS."
      - eval_time: 10m
        alertname: OttlaUncleanLeaderElection
        exp_alerts: []
      - eval_time: 12m
        alertname: OttlaUncleanLeaderElection
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "A replica that was not in sync became leader"
              description: "Records that only the former leader had are lost."

  - name: disks
    interval: 1m
    input_series:
      - series: ottla_log_dir_total_bytes{instance="a", log_dir="/data"}
        values: 1000000x120
      - series: ottla_log_dir_usable_bytes{instance="a", log_dir="/data"}
        values: 240000-1500x120
      - series: ottla_log_dir_total_bytes{instance="b", log_dir="/data"}
        values: 1000000x120
      - series: ottla_log_dir_usable_bytes{instance="b", log_dir="/data"}
        values: 200000x120
      - series: ottla_store_writable{instance="full", log_dir="/data"}
        values: 1 0x20
      - series: kafka_log_logmanager_offlinelogdirectorycount{instance="full"}
        values: 0x20
      - series: ottla_store_writable{instance="failed", log_dir="/data"}
        values: 1 0x20
      - series: kafka_log_logmanager_offlinelogdirectorycount{instance="failed"}
        values: 0 1x20
      - series: ottla_log_dir_full_in_seconds{instance="a", log_dir="/data", topic="clicks"}
        values: 600x20
    alert_rule_test:
      - eval_time: 5m
        alertname: OttlaTopicFillsDisk
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, log_dir: /data, topic: clicks}
            exp_annotations:
              summary: "/data of a will be full in 10m 0s"
              description: "Topic clicks fills it. /why says whether producers will be refused or old records deleted. Lower its retention, or add space."
      - eval_time: 90m
        alertname: OttlaDiskFilling
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, log_dir: /data}
            exp_annotations:
              summary: "/data of a will be full in less than four hours"
              description: "10.5% of the disk is free. At the last hour's rate, it will be full within four hours."
      - eval_time: 5m
        alertname: OttlaDiskFull
        exp_alerts:
          - exp_labels: {severity: critical, instance: full, log_dir: /data}
            exp_annotations:
              summary: "full refuses records: /data is low on space"
              description: "Clients can still read and delete. Delete topics or records, or enlarge the disk; the broker then accepts records again without a restart."
      - eval_time: 5m
        alertname: OttlaLogDirReadOnly
        exp_alerts:
          - exp_labels: {severity: critical, instance: failed}
            exp_annotations:
              summary: "A log directory of failed is read-only"
              description: "A write or a sync failed. Clients can still read records. /healthz names the directory and the error. Fix the cause, then restart the broker."

  - name: latency, and a broker that is gone
    interval: 1m
    input_series:
      - series: ottla_request_duration_seconds_bucket{instance="a", request="Produce", le="0.5"}
        values: 0+0x30
      - series: ottla_request_duration_seconds_bucket{instance="a", request="Produce", le="0.6"}
        values: 0+600x30
      - series: ottla_request_duration_seconds_bucket{instance="a", request="Produce", le="+Inf"}
        values: 0+600x30
      - series: ottla_request_duration_seconds_bucket{instance="b", request="Produce", le="0.5"}
        values: 0+600x30
      - series: ottla_request_duration_seconds_bucket{instance="b", request="Produce", le="0.6"}
        values: 0+600x30
      - series: ottla_request_duration_seconds_bucket{instance="b", request="Produce", le="+Inf"}
        values: 0+600x30
      - series: up{job="ottla", instance="c"}
        values: 1 1 0x10
      - series: up{job="other", instance="d"}
        values: 0x10
      - series: kafka_server_kafkaserver_brokerstate{instance="starting"}
        values: 1x20
      - series: kafka_server_kafkaserver_brokerstate{instance="started"}
        values: 1 2 3x20
    alert_rule_test:
      - eval_time: 8m
        alertname: OttlaNotServing
        exp_alerts:
          - exp_labels: {severity: warning, instance: starting}
            exp_annotations:
              summary: "starting has not served clients for five minutes"
              description: "It is starting or stopping; /ready says what it waits for. After a kill, it first reads the end of its record files."
      - eval_time: 12m
        alertname: OttlaSlowProduce
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, request: Produce}
            exp_annotations:
              summary: "1 % of produce requests take more than 599 ms on a"
              description: "On the dashboard, compare the stages (local, remote, response send) with the time of syncs (kafka_log_logflushstats_logflushrateandtimems)."
      - eval_time: 5m
        alertname: OttlaDown
        exp_alerts:
          - exp_labels: {severity: critical, job: ottla, instance: c}
            exp_annotations:
              summary: "c does not answer"
              description: "Prometheus has received no metrics from c for a minute. The broker is probably down."

  - name: a bucket that fails for long, has lost objects, or has another owner
    interval: 1m
    input_series:
      - series: ottla_bucket_upload_failing_seconds{instance="a"}
        values: 0+60x20
      - series: ottla_bucket_upload_failing_seconds{instance="b"}
        values: 0x19 60
      - series: ottla_bucket_requests_total{instance="a"}
        values: 0+10x20
      - series: ottla_bucket_requests_total{instance="b"}
        values: 0+10x20
      - series: ottla_bucket_errors_total{instance="a"}
        values: 0+10x20
      - series: ottla_bucket_errors_total{instance="b"}
        values: 0+1x20
      - series: ottla_bucket_lost_objects{instance="a"}
        values: 0 1x20
      - series: ottla_bucket_lost_objects{instance="b"}
        values: 0x20
      - series: ottla_bucket_other_owner{instance="a"}
        values: 0 1x20
      - series: ottla_bucket_other_owner{instance="b"}
        values: 0x20
    alert_rule_test:
      - eval_time: 20m
        alertname: OttlaBucketUploadsFail
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "Records of a do not reach the bucket"
              description: "They stay on the disk. When that is full, producers are refused. /why has the cause."
      - eval_time: 20m
        alertname: OttlaBucketRequestsFail
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "Most requests of one kind from a to the bucket fail"
              description: "Consumers of old records may wait, or deleted records may stay in the bucket. /why has the cause."
      - eval_time: 20m
        alertname: OttlaBucketLostObjects
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "a needs objects that are missing or damaged"
              description: "Consumers cannot get past them. `ottla bucket check` names them. Look for a rule that lets the bucket's objects expire."
      - eval_time: 20m
        alertname: OttlaBucketOtherOwner
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "Another cluster has written to the bucket of a"
              description: "It may be a copied machine or an old backup. Nothing is deleted in the bucket until `ottla bucket claim`. /why says more."

  - name: damage that the scrub has found is reported for a day
    interval: 1h
    input_series:
      - series: ottla_scrub_damaged_runs_total{instance="a", log_dir="/one"}
        values: 0 0 1x30
      - series: ottla_scrub_damaged_runs_total{instance="a", log_dir="/two"}
        values: 0x32
    alert_rule_test:
      - eval_time: 20h
        alertname: OttlaDamagedRecords
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, log_dir: /one}
            exp_annotations:
              summary: "The scrub has found damaged records in /one of a"
              description: "Check the disk. The broker's log names the partitions, and says whether they have another copy."
      - eval_time: 30h
        alertname: OttlaDamagedRecords
