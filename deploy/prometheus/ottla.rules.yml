# Recording and alert rules for Ottla. Tested by ottla.test.yml (`promtool test rules`).
groups:
  - name: ottla.recording
    rules:
      - record: instance:ottla_messages_in:rate5m
        expr: rate(kafka_server_brokertopicmetrics_messagesin_total{topic=""}[5m])
      - record: instance:ottla_bytes_in:rate5m
        expr: rate(kafka_server_brokertopicmetrics_bytesin_total{topic=""}[5m])
      - record: instance:ottla_bytes_out:rate5m
        expr: rate(kafka_server_brokertopicmetrics_bytesout_total{topic=""}[5m])
      - record: instance_request:ottla_requests:rate5m
        expr: sum without (version) (rate(kafka_network_requestmetrics_requests_total{request!~"FetchConsumer|FetchFollower"}[5m]))
      - record: instance_request:ottla_errors:rate5m
        expr: sum without (error) (rate(kafka_network_requestmetrics_errors_total{error!="NONE", request!~"FetchConsumer|FetchFollower"}[5m]))
      - record: consumergroup:ottla_lag:sum
        expr: sum by (consumergroup) (kafka_consumergroup_lag_sum)

  - name: ottla.alerts
    rules:
      - alert: OttlaDown
        expr: up{job="ottla"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Prometheus has received no metrics from {{ $labels.instance }} for a minute. The broker is probably down."

      - alert: OttlaNotServing
        expr: kafka_server_kafkaserver_brokerstate != 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not served clients for five minutes"
          description: "It is starting or stopping; /ready says what it waits for. After a kill, it first reads the end of its record files."

      - alert: OttlaLogDirReadOnly
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        labels: {severity: critical}
        annotations:
          summary: "A log directory of {{ $labels.instance }} is read-only"
          description: "A write or a sync failed. Clients can still read records. /healthz names the directory and the error. Fix the cause, then restart the broker."

      - alert: OttlaDamagedRecords
        expr: increase(ottla_scrub_damaged_runs_total[1d]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The scrub has found damaged records in {{ $labels.log_dir }} of {{ $labels.instance }}"
          description: "Check the disk. The broker's log names the partitions, and says whether they have another copy."

      - alert: OttlaDiskFull
        expr: ottla_store_writable == 0 and on (instance) kafka_log_logmanager_offlinelogdirectorycount == 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses records: {{ $labels.log_dir }} is low on space"
          description: "Clients can still read and delete. Delete topics or records, or enlarge the disk; the broker then accepts records again without a restart."

      - alert: OttlaDiskFilling
        expr: >-
          ottla_log_dir_usable_bytes / ottla_log_dir_total_bytes < 0.25
          and predict_linear(ottla_log_dir_usable_bytes[1h], 4 * 3600) < 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.log_dir }} of {{ $labels.instance }} will be full in less than four hours"
          description: "{{ $value | humanizePercentage }} of the disk is free. At the last hour's rate, it will be full within four hours."

      - alert: OttlaTopicFillsDisk
        expr: ottla_log_dir_full_in_seconds < 2 * 3600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.log_dir }} of {{ $labels.instance }} will be full in {{ $value | humanizeDuration }}"
          description: "Topic {{ $labels.topic }} fills it. /why says whether producers will be refused or old records deleted. Lower its retention, or add space."

      - alert: OttlaOfflinePartitions
        expr: max by (instance) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader"
          description: "Clients can neither write nor read them until a broker with all their records is back. If other replicas run, `ottla why` names that broker."

      - alert: OttlaUnderReplicated
        expr: kafka_server_replicamanager_underreplicatedpartitions > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions led by {{ $labels.instance }} have replicas out of sync"
          description: "Another broker is down or too slow. New records have fewer copies than configured."

      - alert: OttlaUnderMinIsr
        expr: kafka_server_replicamanager_underminisrpartitioncount > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions led by {{ $labels.instance }} refuse acks=all"
          description: "Fewer replicas are in sync than min.insync.replicas requires. Producers with acks=all receive NOT_ENOUGH_REPLICAS."

      - alert: OttlaNoActiveController
        expr: sum(kafka_controller_kafkacontroller_activecontrollercount) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} active controllers"
          description: "There must be exactly one. Otherwise topics cannot be created and leaders cannot change."

      - alert: OttlaUncleanLeaderElection
        expr: increase(kafka_controller_controllerstats_uncleanleaderelections_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A replica that was not in sync became leader"
          description: "Records that only the former leader had are lost."

      - alert: OttlaConsumerLagGrows
        expr: >-
          consumergroup:ottla_lag:sum > 10000
          and delta(consumergroup:ottla_lag:sum[15m]) > 0
          and min_over_time(consumergroup:ottla_lag:sum[15m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} is {{ $value | humanize }} records behind, and its lag grows"
          description: "It has not caught up in the last 15 minutes. /lag lists the partitions. Check whether a member is stuck or the group needs more members."

      - alert: OttlaGroupWithoutMembers
        expr: (kafka_consumergroup_members == 0) and on (consumergroup) (consumergroup:ottla_lag:sum > 0 and delta(consumergroup:ottla_lag:sum[10m]) > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} has no members, but new records arrive"
          description: "The group has committed offsets but no members. Start its consumers, or delete it if it is no longer needed (kafka-consumer-groups --delete)."

      - alert: OttlaBucketUploadsFail
        expr: ottla_bucket_upload_failing_seconds > 120
        labels: {severity: critical}
        annotations:
          summary: "Records of {{ $labels.instance }} do not reach the bucket"
          description: "They stay on the disk. When that is full, producers are refused. /why has the cause."

      - alert: OttlaBucketRequestsFail
        expr: rate(ottla_bucket_errors_total[10m]) / rate(ottla_bucket_requests_total[10m]) > 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Most requests of one kind from {{ $labels.instance }} to the bucket fail"
          description: "Consumers of old records may wait, or deleted records may stay in the bucket. /why has the cause."

      - alert: OttlaBucketLostObjects
        expr: ottla_bucket_lost_objects > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} needs objects that are missing or damaged"
          description: "Consumers cannot get past them. `ottla bucket check` names them. Look for a rule that lets the bucket's objects expire."

      - alert: OttlaBucketOtherOwner
        expr: ottla_bucket_other_owner > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Another cluster has written to the bucket of {{ $labels.instance }}"
          description: "It may be a copied machine or an old backup. Nothing is deleted in the bucket until `ottla bucket claim`. /why says more."

      - alert: OttlaSlowProduce
        expr: 1000 * histogram_quantile(0.99, rate(ottla_request_duration_seconds_bucket{request="Produce"}[5m])) > 500
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1 % of produce requests take more than {{ $value | humanize }} ms on {{ $labels.instance }}"
          description: "On the dashboard, compare the stages (local, remote, response send) with the time of syncs (kafka_log_logflushstats_logflushrateandtimems)."

      - alert: OttlaSlowSyncs
        expr: 1000 * histogram_quantile(0.99, rate(ottla_store_sync_duration_seconds_bucket[5m])) > 200
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1 % of syncs take more than {{ $value | humanize }} ms on {{ $labels.instance }}"
          description: "acks=all waits for syncs. The disk is slow, or another program writes a lot."

      - alert: OttlaBusy
        expr: kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent < 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The threads of {{ $labels.instance }} are idle for only {{ $value | humanizePercentage }} of the time"
          description: "Requests wait for a processor. Add cores, or send fewer and larger batches (linger.ms, batch.size)."

      - alert: OttlaFewFileDescriptors
        expr: process_open_fds / process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          description: "Each connection needs one. Raise the limit (LimitNOFILE in a systemd unit), or find the clients that open so many connections."

      - alert: OttlaSeriesLeftOut
        expr: ottla_metrics_series_left_out > 0
        for: 5m
        labels: {severity: info}
        annotations:
          summary: "The metrics of {{ $labels.instance }} lack {{ $value }} series"
          description: "There are more partitions or groups than the limit for series. With ottla.metrics.partition.series=false, only topics and groups have series."
