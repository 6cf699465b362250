# Written by tests/repository/packaging/generated.rs from deploy/prometheus/alerts.yml.
# Alert rules for Prometheus (rule_files). docs/runbook/alerts.md explains the metrics and the steps for each alert. Adjust the thresholds in
# "expr" and the times in "for". Prometheus adds the labels instance and job.
groups:
  - name: truemirror
    rules:
      # A target is truemirror if the name of its job says so, or if it has had truemirror's metrics within a day.
      - alert: TruemirrorProcessDown
        expr: up == 0 and on (job, instance) (up{job=~".*truemirror.*"} or max_over_time(truemirror_build_info[1d]))
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The process at {{ $labels.instance }} does not answer Prometheus"
          description: >-
            The process is dead or cannot be reached. Unless other processes have taken its work, nothing is copied. Read its log
            ("journalctl -u truemirror", or "kubectl logs --previous") and start it. Exit code 78 means a fault in the configuration.

      # A deleted pod leaves no target that could be down.
      - alert: TruemirrorNoProcess
        expr: absent(truemirror_build_info)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus has no metrics of any truemirror"
          description: >-
            Either nothing is copied, or no alert can report a fault of the copy. Start the processes. If they run, look at the targets
            of Prometheus, at http.bind and at the network policy.

      # For a Prometheus with several deployments, each with its own job or namespace. A mirror that a living deployment drops does not count.
      - alert: TruemirrorMirrorGone
        expr: >-
          max by (job, namespace, mirror) (max_over_time(truemirror_partitions[1d]))
          unless on (job, namespace) truemirror_build_info
          and on () truemirror_build_info
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "All processes of mirror {{ $labels.mirror }} are gone"
          description: >-
            Nothing copies the topics of this mirror. Start its processes. If you have removed them on purpose, silence this alert. It
            ends a day after their last metrics, also if they are still gone.

      - alert: TruemirrorPartitionFailed
        expr: truemirror_partitions{state="FAILED"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} partitions of mirror {{ $labels.mirror }} are FAILED"
          description: >-
            truemirror does not copy them. Run "truemirror describe --mirror {{ $labels.mirror }} --failed" and look up the reason in
            docs/runbook/failed.md. Remove the cause. Then run "truemirror recover", unless the reason says that truemirror retries by itself.

      # Both sites of a pair report each finding.
      - alert: TruemirrorConflict
        expr: max by (mirror, source, destination) (truemirror_readiness_findings{code="conflict"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.source }} and {{ $labels.destination }} have both taken over"
          description: >-
            Both clusters accept writes, and neither is copied. Move all clients to one cluster. "truemirror status" shows the last command
            of each site and the command that ends the conflict.

      - alert: TruemirrorNotReady
        expr: max by (mirror, source, destination, code) (truemirror_readiness_findings{severity="obstacle", code!="conflict"}) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "A switch from {{ $labels.source }} to {{ $labels.destination }} would be refused: {{ $labels.code }}"
          description: >-
            A failover now can leave topics or applications behind. Run "truemirror status": it names each obstacle with its remedy.

      - alert: TruemirrorTaskOpen
        expr: max by (mirror, source, destination, code) (truemirror_readiness_findings{severity="task"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The mirror from {{ $labels.source }} to {{ $labels.destination }} has a task: {{ $labels.code }}"
          description: >-
            A switch would work, but an operator has something to do. Run "truemirror status": it names each task with its command.

      # The threshold is the time whose records a failover may lose. States above 2 (PAUSED, STOPPED, FAILED ...) are not meant to follow.
      - alert: TruemirrorLag
        expr: truemirror_lag_seconds > 60 and truemirror_partition_state <= 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.topic }}-{{ $labels.partition }} of mirror {{ $labels.mirror }} lags {{ $value }} s"
          description: >-
            A failover now would lose the records of that time. If the source does not answer, TruemirrorSourceSilent fires as well.
            Otherwise look at truemirror_lag_records. If it falls, the copy catches up. If it stays, look for fetch errors, append errors
            and throttling (truemirror_fetch_errors_total, truemirror_append_errors_total, truemirror_throttle_seconds_total). If it
            grows, read the reason in truemirror describe, raise limits.memory, or start more processes.

      # Brokers allow 15 minutes by default (transaction.max.timeout.ms): an older transaction can hang for good. The lag does not count
      # undecided records.
      - alert: TruemirrorTransactionOpen
        expr: truemirror_open_transaction_seconds > 900
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A transaction has held back {{ $labels.topic }}-{{ $labels.partition }} of {{ $labels.mirror }} for {{ $value }} s"
          description: >-
            truemirror copies nothing behind the first record of the transaction, and read_committed consumers of the source wait as
            well. Run "truemirror describe --mirror {{ $labels.mirror }}": the reason names the producer id and the command that aborts
            the transaction. Make sure first that its producer is dead.

      # The metric rises only after 10 minutes without progress.
      - alert: TruemirrorCleanerStuck
        expr: truemirror_cleaner_stuck_partitions > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The destination's log cleaner does not clean {{ $value }} partitions of mirror {{ $labels.mirror }}"
          description: >-
            truemirror still copies their records, but they hold fillers that consumers can see, so a failover cannot end. Run
            "truemirror describe --mirror {{ $labels.mirror }}": the reason names the broker. Repair its cleaner (log-cleaner.log). Or set
            mirror.fill.method to control-records, and mirror the topic again.

      # Every process reports the same number.
      - alert: TruemirrorWritesAfterStop
        expr: max by (mirror, topic, producer) (truemirror_source_records_after_stop) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The source got {{ $value }} records in {{ $labels.topic }} after the stop (producer {{ $labels.producer }})"
          description: >-
            A producer still writes to the old cluster, and truemirror does not copy its records. Run "truemirror describe --mirror
            {{ $labels.mirror }}", and move the producers to the destination. If the source stays in use on purpose, "truemirror recover
            --mirror {{ $labels.mirror }} --topics {{ $labels.topic }}" acknowledges this.

      # The source must be silent for all processes. A mirror that has failed over needs no source.
      - alert: TruemirrorSourceSilent
        expr: >-
          truemirror_source_last_contact_seconds > 60
          unless on (mirror) truemirror_source_last_contact_seconds <= 60
          unless on (mirror) (truemirror_partitions{state="STOPPED"} > 0 unless on (mirror) truemirror_partitions{state!="STOPPED"} > 0)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The source of mirror {{ $labels.mirror }} has not answered for {{ $value }} s"
          description: >-
            The copied records are safe, and mirroring continues by itself. Find out if the source is down or only unreachable from here:
            "truemirror check" on this host, and the status of the other processes. If the source stays down, decide on a failover:
            docs/runbook/source-down.md. "truemirror status" shows the loss and the command.

      - alert: TruemirrorDestinationAway
        expr: truemirror_destination_last_contact_seconds > 60
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The destination has not answered {{ $labels.instance }} for {{ $value }} s"
          description: >-
            This process copies nothing. Check the brokers of the destination and the network. "truemirror check" on that host names the
            addresses that it tried. Mirroring continues by itself.

      - alert: TruemirrorOutsideTheGroup
        expr: truemirror_group_contact_seconds > 60
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has had no contact to its group for {{ $value }} s"
          description: >-
            The process stops no partition and writes no state, and other processes take over its work. If the destination answers
            otherwise, look for "cannot take part in the group" in the log. "truemirror check" tests the right on the group and the
            session timeout.

      - alert: TruemirrorBrokerWithoutSidecar
        expr: truemirror_brokers_without_sidecar > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} destination brokers have no truemirror beside them"
          description: >-
            Other processes mirror the partitions of these brokers over the network, and fewer processes are left to replace a dead one.
            Compare "members" in /api/v1/status with the brokers. Start the missing process, or correct its destination.broker_id.

      - alert: TruemirrorPartitionWithoutOwner
        expr: truemirror_unowned_partitions > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} partitions have had no owner for two minutes"
          description: >-
            truemirror does not copy these partitions. A move between processes takes seconds, so the group does not settle. Look at
            truemirror_group_generation. If it grows, a process joins and leaves again and again (restarts, or a session timeout shorter
            than its pauses): stop that process.

      - alert: TruemirrorSyncFails
        expr: increase(truemirror_sync_failures_total[10m]) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Groups, configs, ACLs or quotas of mirror {{ $labels.mirror }} are not up to date"
          description: >-
            truemirror still copies records. Run "truemirror describe --mirror {{ $labels.mirror }}": its last lines name the task that
            fails (groups, configs, acls, quotas, read_only) and the cause. If groups fail, a failover now would use the offsets of the
            last good round.

      - alert: TruemirrorConfigDiffers
        expr: truemirror_config_differs > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} processes have other mirrors configured than {{ $labels.instance }}"
          description: >-
            The leader of the group decides by its own file which topics are mirrored. "members" in /api/v1/status names the processes
            that differ (config_differs). Give all processes the same [[mirror]] tables. Each process reads its changed file within
            seconds, or at SIGHUP.

      - alert: TruemirrorConfigNotReloaded
        expr: truemirror_config_last_reload_successful == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has a faulty configuration file and continues with the last good one"
          description: >-
            The log has a line for each fault ("configuration not reloaded") with file, line and key. "truemirror check" prints them as
            well. Correct the file; truemirror reads it again by itself. Until then a restart fails.

      - alert: TruemirrorStateNotWritable
        expr: truemirror_state_topic_unwritable > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot write to the state topic, so a failover would fail"
          description: >-
            Copying can go on, but failover, switch and pause fail. "truemirror check" and the status page name the cause and its remedy.

      - alert: TruemirrorStateNotLoaded
        expr: truemirror_state_partitions{state="loading"} > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has not loaded {{ $value }} partitions of the state topic"
          description: >-
            Commands and new states of these partitions wait, and /readyz answers 503. "truemirror check" tests the state topic and the
            rights on it. If they are right, look for state partitions without a leader: kafka-topics.sh --describe
            --unavailable-partitions.

      - alert: TruemirrorCertificateExpires
        expr: truemirror_certificate_expiry_timestamp_seconds - time() < 1209600
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A certificate of {{ $labels.instance }} ({{ $labels.use }}) expires within two weeks"
          description: >-
            Replace the certificate files that the configuration names for this use. truemirror reads them at the next connection,
            without a restart. After the expiry no new connection of this use succeeds; {{ $value | humanizeDuration }} are left.

      # Single ones are normal after a restart or a leader election. A second writer causes them again and again.
      - alert: TruemirrorDuplicateAnswers
        expr: increase(truemirror_duplicate_answers_total[10m]) > 0
        for: 20m
        labels:
          severity: critical
        annotations:
          summary: "The destination already has the records that {{ $labels.instance }} appends"
          description: >-
            A second writer appends the same records: a truemirror with another group.id, or a frozen process that woke up. The log of
            the destination stays correct. Stop one of the two. Find it by client id and address in the request logs of the brokers, or
            with kafka-consumer-groups.sh --describe.
