# Written by deploy/kubernetes/render from deploy/helm. Make your changes in a copy.
# Needs the Prometheus operator.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: truemirror
  labels:
    app.kubernetes.io/name: truemirror
spec:
  groups:
    - name: truemirror
      rules:
        - alert: TruemirrorProcessDown
          annotations:
            description: Unless other processes have taken over its work, nothing is being
              mirrored. Check its log ("journalctl -u truemirror" or "kubectl logs --previous")
              and restart it. Exit code 78 means an invalid configuration.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorprocessdown
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: Prometheus
              cannot reach truemirror at {{ $labels.instance }}'
          expr: up{job="truemirror"} == 0 and on (job, namespace, instance) (up{job="truemirror"}
            or max_over_time(truemirror_build_info{job="truemirror"}[1d]))
          for: 2m
          labels:
            severity: critical
        - alert: TruemirrorNoProcess
          annotations:
            description: Either nothing is being mirrored, or mirroring is not being monitored.
              Start the processes. If they are running, check the Prometheus targets, http.bind
              and the network policy.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrornoprocess
            summary: '{{ if $labels.job }}{{ with $labels.namespace }}{{ . }}/{{ end }}{{
              $labels.job }}: {{ end }}Prometheus has no truemirror metrics'
          expr: absent(truemirror_build_info{job="truemirror"})
          for: 2m
          labels:
            severity: critical
        - alert: TruemirrorMirrorGone
          annotations:
            description: The topics of this mirror are not being mirrored. Start its processes,
              or silence this alert if you removed them intentionally. It resolves a day after
              their last metrics, even if they are still gone.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrormirrorgone
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: All
              processes of mirror {{ $labels.mirror }} are gone'
          expr: max by (job, namespace, mirror) (max_over_time(truemirror_partitions{job="truemirror"}[1d]))
            unless on (job, namespace) truemirror_build_info{job="truemirror"} and on () truemirror_build_info{job="truemirror"}
          for: 2m
          labels:
            severity: critical
        - alert: TruemirrorPartitionFailed
          annotations:
            description: These partitions are not being mirrored. Run "truemirror describe
              --mirror {{ $labels.mirror }} --failed" and follow docs/runbook/failed.md. Fix
              the cause, then run "truemirror recover" unless the error is retried automatically.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorpartitionfailed
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: {{ $value
              }} partitions of mirror {{ $labels.mirror }} are FAILED'
          expr: truemirror_partitions{job="truemirror", state="FAILED"} > 0 unless on (job,
            namespace, mirror) ( truemirror_readiness_findings{job="truemirror", severity="obstacle",
            code="source-topic-recreated"} > 0 unless on (job, namespace, mirror) truemirror_readiness_findings{job="truemirror",
            severity="obstacle", code=~"partition-failed|source-topic-deleted"} > 0)
          for: 1m
          labels:
            severity: critical
        - alert: TruemirrorConflict
          annotations:
            description: Both clusters accept writes, and nothing is being mirrored. Move
              all clients to one cluster. "truemirror status" shows the command that resolves
              the conflict.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorconflict
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: {{ $labels.source
              }} and {{ $labels.destination }} are both active'
          expr: max by (job, namespace, mirror, source, destination) (truemirror_readiness_findings{job="truemirror",
            code="conflict"}) > 0
          for: 1m
          labels:
            severity: critical
        - alert: TruemirrorNotReady
          annotations:
            description: A failover now may leave topics or applications behind. Run "truemirror
              status" to see each blocker and how to fix it.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrornotready
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: A switch
              from {{ $labels.source }} to {{ $labels.destination }} is blocked: {{ $labels.code
              }}'
          expr: max by (job, namespace, mirror, source, destination, code) (truemirror_readiness_findings{job="truemirror",
            severity="obstacle", code!~"conflict|topic-paused"}) > 0
          for: 2m
          labels:
            severity: critical
        - alert: TruemirrorTaskOpen
          annotations:
            description: An operator needs to act, but it is not urgent. Run "truemirror status"
              to see what to do and which command to run.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrortaskopen
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: Mirroring
              from {{ $labels.source }} to {{ $labels.destination }} needs attention: {{ $labels.code
              }}'
          expr: max by (job, namespace, mirror, source, destination, code) (truemirror_readiness_findings{job="truemirror",
            severity="task"} or truemirror_readiness_findings{job="truemirror", code="topic-paused"}
            or truemirror_readiness_findings{job="truemirror", severity="wait", code=~"log-differs|not-checked|offsets-pending"})
            > 0
          for: 5m
          labels:
            severity: warning
        - alert: TruemirrorLag
          annotations:
            description: A failover now would lose the records from that period. If the source
              is unreachable, TruemirrorSourceSilent fires too. Otherwise watch truemirror_lag_records.
              If it is falling, mirroring is catching up. If it is flat, check truemirror_fetch_errors_total,
              truemirror_append_errors_total and truemirror_throttle_seconds_total. If it
              is growing, run "truemirror describe", raise limits.memory, or add processes.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorlag
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: Mirror
              {{ $labels.mirror }} is up to {{ $value | humanizeDuration }} behind'
          expr: max by (job, namespace, mirror) (truemirror_lag_seconds{job="truemirror"}
            > 60 and truemirror_partition_state{job="truemirror"} <= 2)
          for: 5m
          labels:
            severity: warning
        - alert: TruemirrorTransactionOpen
          annotations:
            description: Records after the start of the transaction are not being mirrored,
              and read_committed consumers on the source are blocked too. "truemirror describe
              --mirror {{ $labels.mirror }}" shows the producer id and the command that aborts
              the transaction. First make sure that its producer is gone.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrortransactionopen
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: A transaction
              has held back {{ $labels.topic }}-{{ $labels.partition }} for {{ $value | humanizeDuration
              }}'
          expr: truemirror_open_transaction_seconds{job="truemirror"} > 900
          for: 1m
          labels:
            severity: warning
        - alert: TruemirrorCleanerStuck
          annotations:
            description: Records are still being mirrored, but these partitions contain fillers
              that consumers can see, so a failover cannot complete. "truemirror describe
              --mirror {{ $labels.mirror }}" shows the broker. Fix its log cleaner (see log-cleaner.log),
              or set mirror.fill.method to control-records and mirror the topic again.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorcleanerstuck
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: The
              destination''s log cleaner is stuck on {{ $value }} partitions of mirror {{
              $labels.mirror }}'
          expr: truemirror_cleaner_stuck_partitions{job="truemirror"} > 0
          for: 1m
          labels:
            severity: critical
        - alert: TruemirrorWritesAfterStop
          annotations:
            description: A producer is still writing to the old cluster, and its records are
              not being mirrored. Run "truemirror describe --mirror {{ $labels.mirror }}",
              and move the producer to the active cluster. If the records are not needed,
              clear this alert with "truemirror recover --mirror {{ $labels.mirror }} --topics
              {{ $labels.topic }}".
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorwritesafterstop
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: The
              old cluster received {{ $value }} late records in {{ $labels.topic }} (producer
              {{ $labels.producer }})'
          expr: max by (job, namespace, mirror, topic, producer) (truemirror_source_records_after_stop{job="truemirror"})
            > 0
          for: 1m
          labels:
            severity: critical
        - alert: TruemirrorSourceSilent
          annotations:
            description: The mirrored records are safe, and mirroring resumes automatically.
              Use "truemirror check" to find out whether the source is down or only unreachable
              from this host. If it stays down, follow docs/runbook/source-down.md to decide
              whether to fail over. "truemirror status" shows the potential loss.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorsourcesilent
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: The
              source of mirror {{ $labels.mirror }} has been unreachable for {{ $value | humanizeDuration
              }}'
          expr: truemirror_source_last_contact_seconds{job="truemirror"} > 60 unless on (job,
            namespace, mirror) truemirror_source_last_contact_seconds{job="truemirror"} <=
            60 unless on (job, namespace, mirror) ( truemirror_partitions{job="truemirror",
            state="STOPPED"} > 0 unless on (job, namespace, mirror) truemirror_partitions{job="truemirror",
            state!="STOPPED"} > 0)
          for: 1m
          labels:
            severity: critical
        - alert: TruemirrorDestinationAway
          annotations:
            description: This process is not mirroring. Check the destination's brokers and
              the network by running "truemirror check" on that host. Mirroring resumes automatically.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrordestinationaway
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: {{ $labels.instance
              }} has been unable to reach the destination for {{ $value | humanizeDuration
              }}'
          expr: truemirror_destination_last_contact_seconds{job="truemirror"} > 60
          for: 1m
          labels:
            severity: critical
        - alert: TruemirrorOutsideTheGroup
          annotations:
            description: The process cannot change any state, and other processes take over
              its work. If the destination is otherwise reachable, search the log for "cannot
              join the group". "truemirror check" tests the group ACL and the session timeout.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirroroutsidethegroup
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: {{ $labels.instance
              }} has been unable to reach its group coordinator for {{ $value | humanizeDuration
              }}'
          expr: truemirror_group_contact_seconds{job="truemirror"} > 60
          for: 1m
          labels:
            severity: critical
        - alert: TruemirrorBrokerWithoutSidecar
          annotations:
            description: Other processes mirror the partitions of these brokers over the network,
              and fewer processes are left to replace a dead one. Compare "members" in /api/v1/status
              with the brokers. Start the missing process, or correct its destination.broker_id.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorbrokerwithoutsidecar
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: {{ $value
              }} destination brokers have no local truemirror process'
          expr: truemirror_brokers_without_sidecar{job="truemirror"} > 0
          for: 10m
          labels:
            severity: warning
        - alert: TruemirrorPartitionWithoutOwner
          annotations:
            description: These partitions are not being mirrored. If truemirror_group_generation
              is rising, a process keeps triggering rebalances, because it restarts or pauses
              for longer than the session timeout. Stop that process.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorpartitionwithoutowner
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: {{ $value
              }} partitions have been unassigned for two minutes'
          expr: truemirror_unowned_partitions{job="truemirror"} > 0
          for: 2m
          labels:
            severity: critical
        - alert: TruemirrorSyncFails
          annotations:
            description: Records are still being mirrored. The last lines of "truemirror describe
              --mirror {{ $labels.mirror }}" show what is failing and why. A failover now
              would use the consumer offsets from the last successful sync.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorsyncfails
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: Consumer
              offsets, configs, ACLs or quotas of mirror {{ $labels.mirror }} are out of sync'
          expr: increase(truemirror_sync_failures_total{job="truemirror"}[10m]) > 0
          for: 15m
          labels:
            severity: warning
        - alert: TruemirrorConfigDiffers
          annotations:
            description: The group leader's configuration determines which topics are mirrored.
              "members" in /api/v1/status shows the processes that differ (config_differs).
              Give all processes the same [[mirror]] sections. Changes are reloaded automatically.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorconfigdiffers
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: {{ $value
              }} processes have a different mirror configuration than {{ $labels.instance
              }}'
          expr: truemirror_config_differs{job="truemirror"} > 0
          for: 10m
          labels:
            severity: warning
        - alert: TruemirrorConfigNotReloaded
          annotations:
            description: A restart would fail. "truemirror check" and the log ("configuration
              not reloaded") list each error with its line. Fix the file, and truemirror reloads
              it automatically.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorconfignotreloaded
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: {{ $labels.instance
              }} has an invalid configuration file, and is still using the previous one'
          expr: truemirror_config_last_reload_successful{job="truemirror"} == 0
          for: 5m
          labels:
            severity: warning
        - alert: TruemirrorRestartRequired
          annotations:
            description: The process is still using the previous value, even of a security
              setting such as the listener's TLS. The log ("restart the process") names the
              changed sections. Restart the process, or revert the change.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorrestartrequired
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: {{ $labels.instance
              }} needs a restart to apply a changed setting'
          expr: truemirror_config_restart_required{job="truemirror"} > 0
          for: 30m
          labels:
            severity: warning
        - alert: TruemirrorStateNotWritable
          annotations:
            description: Mirroring may continue, but failover, switch and pause will fail.
              "truemirror check" and the status page show the cause and how to fix it.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorstatenotwritable
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: {{ $labels.instance
              }} cannot write to the state topic, so a failover would fail'
          expr: truemirror_state_topic_unwritable{job="truemirror"} > 0
          for: 2m
          labels:
            severity: critical
        - alert: TruemirrorStateNotLoaded
          annotations:
            description: Commands and state changes are blocked, and /readyz returns 503.
              "truemirror check" tests the state topic and its ACLs. If it finds nothing,
              look for offline partitions with kafka-topics.sh --describe --unavailable-partitions.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorstatenotloaded
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: {{ $labels.instance
              }} has not loaded {{ $value }} partitions of the state topic'
          expr: truemirror_state_partitions{job="truemirror", state="loading"} > 0
          for: 5m
          labels:
            severity: critical
        - alert: TruemirrorCertificateExpires
          annotations:
            description: New connections with this certificate will fail in {{ $value | humanizeDuration
              }}. Replace the certificate files. truemirror reloads them without a restart.
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorcertificateexpires
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: A certificate
              of {{ $labels.instance }} ({{ $labels.use }}) expires within two weeks'
          expr: truemirror_certificate_expiry_timestamp_seconds{job="truemirror"} - time()
            < 1209600
          for: 10m
          labels:
            severity: warning
        - alert: TruemirrorDuplicateAnswers
          annotations:
            description: 'A second writer is appending the same records: a truemirror with
              a different group.id, or a frozen process that woke up. The mirrored data is
              still correct. Find the writer in the brokers'' request logs or with kafka-consumer-groups.sh
              --describe, and stop one of the two.'
            runbook: /usr/share/truemirror/docs/runbook/alerts.md#truemirrorduplicateanswers
            summary: '{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}: The
              destination already has the records that {{ $labels.instance }} appends'
          expr: increase(truemirror_duplicate_answers_total{job="truemirror"}[10m]) > 0
          for: 20m
          labels:
            severity: critical
