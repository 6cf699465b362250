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
            description: The process is dead or cannot be reached. Unless other processes
              have taken its work, nothing is copied. Read its log ("journalctl -u truemirror",
              or "kubectl logs --previous") and start it. Exit code 78 means a fault in the
              configuration.
            summary: The process at {{ $labels.instance }} does not answer Prometheus
          expr: up{job="truemirror"} == 0 and on (job, instance) (up{job="truemirror"} or
            max_over_time(truemirror_build_info{job="truemirror"}[1d]))
          for: 2m
          labels:
            severity: critical
        - alert: TruemirrorNoProcess
          annotations:
            description: Either nothing is copied, or no alert can report a fault of the copy.
              Start the processes. If they run, look at the targets of Prometheus, at http.bind
              and at the network policy.
            summary: Prometheus has no metrics of any truemirror
          expr: absent(truemirror_build_info{job="truemirror"})
          for: 2m
          labels:
            severity: critical
        - alert: TruemirrorMirrorGone
          annotations:
            description: Nothing copies the topics of this mirror. Start its processes. If
              you have removed them on purpose, silence this alert. It ends a day after their
              last metrics, also if they are still gone.
            summary: All processes of mirror {{ $labels.mirror }} are gone
          expr: max by (job, namespace, mirror) (max_over_time(truemirror_partitions{job="truemirror"}[1d]))
            unless on (job, namespace) truemirror_build_info{job="truemirror"} and on () truemirror_build_info{job="truemirror"}
          for: 2m
          labels:
            severity: critical
        - alert: TruemirrorPartitionFailed
          annotations:
            description: truemirror does not copy them. Run "truemirror describe --mirror
              {{ $labels.mirror }} --failed" and look up the reason in docs/runbook/failed.md.
              Remove the cause. Then run "truemirror recover", unless the reason says that
              truemirror retries by itself.
            summary: '{{ $value }} partitions of mirror {{ $labels.mirror }} are FAILED'
          expr: truemirror_partitions{job="truemirror", state="FAILED"} > 0
          for: 1m
          labels:
            severity: critical
        - alert: TruemirrorConflict
          annotations:
            description: Both clusters accept writes, and neither is copied. Move all clients
              to one cluster. "truemirror status" shows the last command of each site and
              the command that ends the conflict.
            summary: '{{ $labels.source }} and {{ $labels.destination }} have both taken over'
          expr: max by (mirror, source, destination) (truemirror_readiness_findings{job="truemirror",
            code="conflict"}) > 0
          for: 1m
          labels:
            severity: critical
        - alert: TruemirrorNotReady
          annotations:
            description: 'A failover now can leave topics or applications behind. Run "truemirror
              status": it names each obstacle with its remedy.'
            summary: 'A switch from {{ $labels.source }} to {{ $labels.destination }} would
              be refused: {{ $labels.code }}'
          expr: max by (mirror, source, destination, code) (truemirror_readiness_findings{job="truemirror",
            severity="obstacle", code!="conflict"}) > 0
          for: 2m
          labels:
            severity: critical
        - alert: TruemirrorTaskOpen
          annotations:
            description: 'A switch would work, but an operator has something to do. Run "truemirror
              status": it names each task with its command.'
            summary: 'The mirror from {{ $labels.source }} to {{ $labels.destination }} has
              a task: {{ $labels.code }}'
          expr: max by (mirror, source, destination, code) (truemirror_readiness_findings{job="truemirror",
            severity="task"}) > 0
          for: 5m
          labels:
            severity: warning
        - alert: TruemirrorLag
          annotations:
            description: A failover now would lose the records of that time. If the source
              does not answer, TruemirrorSourceSilent fires as well. Otherwise look at truemirror_lag_records.
              If it falls, the copy catches up. If it stays, look for fetch errors, append
              errors and throttling (truemirror_fetch_errors_total, truemirror_append_errors_total,
              truemirror_throttle_seconds_total). If it grows, read the reason in truemirror
              describe, raise limits.memory, or start more processes.
            summary: '{{ $labels.topic }}-{{ $labels.partition }} of mirror {{ $labels.mirror
              }} lags {{ $value }} s'
          expr: truemirror_lag_seconds{job="truemirror"} > 60 and truemirror_partition_state{job="truemirror"}
            <= 2
          for: 5m
          labels:
            severity: warning
        - alert: TruemirrorTransactionOpen
          annotations:
            description: 'truemirror copies nothing behind the first record of the transaction,
              and read_committed consumers of the source wait as well. Run "truemirror describe
              --mirror {{ $labels.mirror }}": the reason names the producer id and the command
              that aborts the transaction. Make sure first that its producer is dead.'
            summary: A transaction has held back {{ $labels.topic }}-{{ $labels.partition
              }} of {{ $labels.mirror }} for {{ $value }} s
          expr: truemirror_open_transaction_seconds{job="truemirror"} > 900
          for: 1m
          labels:
            severity: warning
        - alert: TruemirrorCleanerStuck
          annotations:
            description: 'truemirror still copies their records, but they hold fillers that
              consumers can see, so a failover cannot end. Run "truemirror describe --mirror
              {{ $labels.mirror }}": the reason names the broker. Repair its cleaner (log-cleaner.log).
              Or set mirror.fill.method to control-records, and mirror the topic again.'
            summary: The destination's log cleaner does not clean {{ $value }} partitions
              of mirror {{ $labels.mirror }}
          expr: truemirror_cleaner_stuck_partitions{job="truemirror"} > 0
          for: 1m
          labels:
            severity: critical
        - alert: TruemirrorWritesAfterStop
          annotations:
            description: A producer still writes to the old cluster, and truemirror does not
              copy its records. Run "truemirror describe --mirror {{ $labels.mirror }}", and
              move the producers to the destination. If the source stays in use on purpose,
              "truemirror recover --mirror {{ $labels.mirror }} --topics {{ $labels.topic
              }}" acknowledges this.
            summary: The source got {{ $value }} records in {{ $labels.topic }} after the
              stop (producer {{ $labels.producer }})
          expr: max by (mirror, topic, producer) (truemirror_source_records_after_stop{job="truemirror"})
            > 0
          for: 1m
          labels:
            severity: critical
        - alert: TruemirrorSourceSilent
          annotations:
            description: 'The copied records are safe, and mirroring continues by itself.
              Find out if the source is down or only unreachable from here: "truemirror check"
              on this host, and the status of the other processes. If the source stays down,
              decide on a failover: docs/runbook/source-down.md. "truemirror status" shows
              the loss and the command.'
            summary: The source of mirror {{ $labels.mirror }} has not answered for {{ $value
              }} s
          expr: truemirror_source_last_contact_seconds{job="truemirror"} > 60 unless on (mirror)
            truemirror_source_last_contact_seconds{job="truemirror"} <= 60 unless on (mirror)
            (truemirror_partitions{job="truemirror", state="STOPPED"} > 0 unless on (mirror)
            truemirror_partitions{job="truemirror", state!="STOPPED"} > 0)
          for: 1m
          labels:
            severity: critical
        - alert: TruemirrorDestinationAway
          annotations:
            description: This process copies nothing. Check the brokers of the destination
              and the network. "truemirror check" on that host names the addresses that it
              tried. Mirroring continues by itself.
            summary: The destination has not answered {{ $labels.instance }} for {{ $value
              }} s
          expr: truemirror_destination_last_contact_seconds{job="truemirror"} > 60
          for: 1m
          labels:
            severity: critical
        - alert: TruemirrorOutsideTheGroup
          annotations:
            description: The process stops no partition and writes no state, and other processes
              take over its work. If the destination answers otherwise, look for "cannot take
              part in the group" in the log. "truemirror check" tests the right on the group
              and the session timeout.
            summary: '{{ $labels.instance }} has had no contact to its group for {{ $value
              }} s'
          expr: truemirror_group_contact_seconds{job="truemirror"} > 60
          for: 1m
          labels:
            severity: critical
        - alert: TruemirrorBrokerWithoutSidecar
          annotations:
            description: Other processes mirror the partitions of these brokers over the network,
              and fewer processes are left to replace a dead one. Compare "members" in /api/v1/status
              with the brokers. Start the missing process, or correct its destination.broker_id.
            summary: '{{ $value }} destination brokers have no truemirror beside them'
          expr: truemirror_brokers_without_sidecar{job="truemirror"} > 0
          for: 10m
          labels:
            severity: warning
        - alert: TruemirrorPartitionWithoutOwner
          annotations:
            description: 'truemirror does not copy these partitions. A move between processes
              takes seconds, so the group does not settle. Look at truemirror_group_generation.
              If it grows, a process joins and leaves again and again (restarts, or a session
              timeout shorter than its pauses): stop that process.'
            summary: '{{ $value }} partitions have had no owner for two minutes'
          expr: truemirror_unowned_partitions{job="truemirror"} > 0
          for: 2m
          labels:
            severity: critical
        - alert: TruemirrorSyncFails
          annotations:
            description: 'truemirror still copies records. Run "truemirror describe --mirror
              {{ $labels.mirror }}": its last lines name the task that fails (groups, configs,
              acls, quotas, read_only) and the cause. If groups fail, a failover now would
              use the offsets of the last good round.'
            summary: Groups, configs, ACLs or quotas of mirror {{ $labels.mirror }} are not
              up to date
          expr: increase(truemirror_sync_failures_total{job="truemirror"}[10m]) > 0
          for: 15m
          labels:
            severity: warning
        - alert: TruemirrorConfigDiffers
          annotations:
            description: The leader of the group decides by its own file which topics are
              mirrored. "members" in /api/v1/status names the processes that differ (config_differs).
              Give all processes the same [[mirror]] tables. Each process reads its changed
              file within seconds, or at SIGHUP.
            summary: '{{ $value }} processes have other mirrors configured than {{ $labels.instance
              }}'
          expr: truemirror_config_differs{job="truemirror"} > 0
          for: 10m
          labels:
            severity: warning
        - alert: TruemirrorConfigNotReloaded
          annotations:
            description: The log has a line for each fault ("configuration not reloaded")
              with file, line and key. "truemirror check" prints them as well. Correct the
              file; truemirror reads it again by itself. Until then a restart fails.
            summary: '{{ $labels.instance }} has a faulty configuration file and continues
              with the last good one'
          expr: truemirror_config_last_reload_successful{job="truemirror"} == 0
          for: 5m
          labels:
            severity: warning
        - alert: TruemirrorStateNotWritable
          annotations:
            description: Copying can go on, but failover, switch and pause fail. "truemirror
              check" and the status page name the cause and its remedy.
            summary: '{{ $labels.instance }} cannot write to the state topic, so a failover
              would fail'
          expr: truemirror_state_topic_unwritable{job="truemirror"} > 0
          for: 2m
          labels:
            severity: critical
        - alert: TruemirrorStateNotLoaded
          annotations:
            description: 'Commands and new states of these partitions wait, and /readyz answers
              503. "truemirror check" tests the state topic and the rights on it. If they
              are right, look for state partitions without a leader: kafka-topics.sh --describe
              --unavailable-partitions.'
            summary: '{{ $labels.instance }} has not loaded {{ $value }} partitions of the
              state topic'
          expr: truemirror_state_partitions{job="truemirror", state="loading"} > 0
          for: 5m
          labels:
            severity: critical
        - alert: TruemirrorCertificateExpires
          annotations:
            description: Replace the certificate files that the configuration names for this
              use. truemirror reads them at the next connection, without a restart. After
              the expiry no new connection of this use succeeds; {{ $value | humanizeDuration
              }} are left.
            summary: A certificate of {{ $labels.instance }} ({{ $labels.use }}) expires within
              two weeks
          expr: truemirror_certificate_expiry_timestamp_seconds{job="truemirror"} - time()
            < 1209600
          for: 10m
          labels:
            severity: warning
        - alert: TruemirrorDuplicateAnswers
          annotations:
            description: 'A second writer appends the same records: a truemirror with another
              group.id, or a frozen process that woke up. The log of the destination stays
              correct. Stop one of the two. Find it by client id and address in the request
              logs of the brokers, or with kafka-consumer-groups.sh --describe.'
            summary: The destination already has the records that {{ $labels.instance }} appends
          expr: increase(truemirror_duplicate_answers_total{job="truemirror"}[10m]) > 0
          for: 20m
          labels:
            severity: critical
