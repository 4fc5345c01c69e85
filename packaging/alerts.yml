# Alerts for Prometheus. Give each cluster a job of its own, with "hutong" in its name.
# tests/alerts shortens the times that are written as 5m or as 5 * 60.
groups:
  - name: hutong
    rules:
      - alert: HutongUnreachable
        expr: |
          avg_over_time(up{job=~".*hutong.*"}[5m]) < 0.5
          or (group by (job, namespace) (max_over_time(up{job=~".*hutong.*"}[60m])) unless on (job, namespace) up)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus can't reach {{ or $labels.instance $labels.job }}."
          runbook: docs/operate/alerts.md#hutongunreachable

      - alert: HutongNodeDown
        expr: count by (job, namespace, peer) (hutong_peer_up == 0)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.peer }} is missed by {{ $value }} of the other nodes."
          runbook: docs/operate/alerts.md#hutongnodedown

      - alert: HutongNoLeader
        expr: count by (job, namespace) (max by (job, namespace, group) (hutong_group_leader) == 0)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} Raft groups have no leader."
          runbook: docs/operate/alerts.md#hutongnoleader

      - alert: HutongReplicaLags
        expr: |
          count by (job, namespace, node) (
            hutong_group_replica_lag_entries
            > ignoring (node) group_left increase(hutong_group_entries_total[3m])
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} replicas on node {{ $labels.node }} are minutes behind."
          runbook: docs/operate/alerts.md#hutongreplicalags

      - alert: HutongReplicaLosesGround
        expr: |
          count by (job, namespace, node) (
            avg_over_time(hutong_group_replica_loses_ground[5m]) > 0.5
            and delta(hutong_group_replica_lag_bytes[5m]) > 0
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} replicas on node {{ $labels.node }} run, but fall further behind."
          runbook: docs/operate/alerts.md#hutongreplicalosesground

      - alert: HutongDiskFillingUp
        expr: |
          predict_linear(hutong_data_dir_free_bytes[60m], 360 * 60) < 0
          and hutong_data_dir_free_bytes < 0.4 * hutong_data_dir_size_bytes
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within six hours."
          runbook: docs/operate/alerts.md#hutongdiskfillingup

      - alert: HutongDiskFull
        expr: max without (shard, group) (hutong_group_disk_full) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses records, since a disk is full."
          runbook: docs/operate/alerts.md#hutongdiskfull

      - alert: HutongDiskHangs
        expr: max without (shard, group) (hutong_group_disk_hangs) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} finishes no write or no read."
          runbook: docs/operate/alerts.md#hutongdiskhangs

      - alert: HutongDeletionsWait
        expr: max without (shard) (hutong_deletions_wait_time_seconds) > 5 * 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} deletes no old records, since no majority confirms its settings and its clock."
          runbook: docs/operate/alerts.md#hutongdeletionswait

      - alert: HutongConsumerStuck
        expr: |
          count by (job, namespace, consumer_group, topic) (
            max by (job, namespace, consumer_group, topic, partition) (min_over_time(hutong_consumer_group_lag_records[2m])) > 0
            unless on (job, namespace, consumer_group, topic, partition)
            changes(hutong_consumer_group_committed_offset[5m]) > 0
            and on (job, namespace, consumer_group, topic, partition)
            (last_over_time(hutong_consumer_group_committed_offset[2m]) or delta(hutong_consumer_group_lag_records[1h]) > 0)
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The consumer group {{ $labels.consumer_group }} stands still in {{ $value }} partitions of {{ $labels.topic }}."
          runbook: docs/operate/alerts.md#hutongconsumerstuck

      - alert: HutongJobsLate
        expr: max by (job, namespace, share_group, topic) (max_over_time(hutong_queue_due_wait_time_seconds[2m])) > 10 * 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Due jobs of {{ $labels.share_group }} in {{ $labels.topic }} have waited for {{ $value | humanizeDuration }}."
          runbook: docs/operate/alerts.md#hutongjobslate

      - alert: HutongQueueHoldsRecords
        expr: max by (job, namespace, share_group, topic) (max_over_time(hutong_queue_held_records[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The share group {{ $labels.share_group }} keeps records of {{ $labels.topic }} beyond their retention."
          runbook: docs/operate/alerts.md#hutongqueueholdsrecords

      - alert: HutongLettersPileUp
        expr: |
          sum by (job, namespace, share_group) (increase(hutong_queue_records_total{fate="dead"}[60m])) > 1000
          or hutong_topic_bytes{topic=~"dlq[.].*"} > ignoring (topic) group_left 0.05 * hutong_data_dir_size_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Dead letters of {{ or $labels.share_group $labels.topic }} pile up."
          runbook: docs/operate/alerts.md#hutongletterspileup

      - alert: HutongLimitNear
        expr: max by (job, namespace, limit) (hutong_limit_used_ratio) >= 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The limit {{ $labels.limit }} is {{ $value | humanizePercentage }} full: run 'hutong cluster status'."
          runbook: docs/operate/alerts.md#hutonglimitnear

      - alert: HutongMirrorStale
        expr: |
          max without (topic) (hutong_mirror_lag_seconds) > 60
          or hutong_mirror_groups_lag_seconds > 60
          or max without (topic) (hutong_mirror_stopped_partitions) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The mirror {{ $labels.instance }} is behind, or has stopped a partition."
          runbook: docs/operate/alerts.md#hutongmirrorstale

      - alert: HutongBackupStale
        expr: time() - node_textfile_mtime_seconds{file=~".*hutong-backup.*"} > 26 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The last backup on {{ $labels.instance }} is {{ $value | humanizeDuration }} old."
          runbook: docs/operate/alerts.md#hutongbackupstale

      - alert: HutongBucketFails
        expr: |
          hutong_bucket_ready == 0
          or time() - hutong_bucket_backup_time_seconds > 3 * 3600
          or max without (shard) (hutong_bucket_problems) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The bucket of {{ $labels.instance }} has a problem: run 'hutong cluster status'."
          runbook: docs/operate/alerts.md#hutongbucketfails

      - alert: HutongCertificateExpires
        expr: hutong_tls_certificate_expiry_time_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.file }} of {{ $labels.instance }} expires within two weeks."
          runbook: docs/operate/alerts.md#hutongcertificateexpires
