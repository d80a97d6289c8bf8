# Prometheus alert rules for Daybook. Add this file to rule_files, and route by the label severity: page or ticket.
#
# The labels job and daybook_schema must identify one store. If several stores share both, add the label that tells them
# apart to every "by" and "on". Each process reports the gauges of the whole store, so the rules take the maximum.
groups:
  - name: daybook
    rules:
      - alert: DaybookCollectorAbsent
        expr: |
          (
            max by (job, daybook_schema) (max_over_time(daybook_collector_up[1d]))
            unless on (job, daybook_schema) daybook_collector_up == 1
          )
          or absent_over_time(daybook_collector_up[1d])
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Daybook reports no state
          description: Every process is down or cannot read all of the state, so other alerts may be unable to fire.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#metrics-are-absent

      # This rule and DaybookProblemWaiting cover the problems of `daybook status` that the other rules miss. The pages for
      # lag and failed commands stay quiet while this rule reports a cause for them.
      - alert: DaybookProblemCritical
        expr: |
          max by (job, daybook_schema, daybook_problem_kind) (
            daybook_problems{daybook_problem_severity="critical", daybook_problem_kind=~"disk_full|standby_missing|table_locked|history_missing|store_unsafe|tenants_unchecked|shard_unread|writes_failing|crash_loop|worker_failing|work_failing"}
          ) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Work has stopped ({{ $labels.daybook_problem_kind }})
          description: The first line of `daybook status` names the cause and the remedy.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#status-reports-a-problem

      - alert: DaybookProjectionDown
        expr: max by (job, daybook_schema, daybook_projection_name) (daybook_projection_state{daybook_projection_role="active", daybook_projection_state="no_worker"}) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Projection {{ $labels.daybook_projection_name }} has no worker
          description: At least one segment is not being processed.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#a-worker-is-down

      - alert: DaybookProjectionFailed
        expr: max by (job, daybook_schema, daybook_projection_name) (daybook_projection_state{daybook_projection_role="active", daybook_projection_state="stopped"}) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Projection {{ $labels.daybook_projection_name }} has stopped
          description: An error stopped the version that serves reads.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#a-worker-is-down

      - alert: DaybookConsumerDown
        expr: max by (job, daybook_schema, daybook_consumer_name, daybook_consumer_kind) (daybook_consumer_state{daybook_consumer_state=~"no_worker|stopped"}) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Consumer {{ $labels.daybook_consumer_name }} is down
          description: The {{ $labels.daybook_consumer_kind }} has no worker, or an error stopped it.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#a-worker-is-down

      - alert: DaybookProjectionFallingBehind
        expr: |
          max by (job, daybook_schema, daybook_projection_name) (daybook_projection_lag_seconds) > 60
          and deriv((max by (job, daybook_schema, daybook_projection_name) (daybook_projection_lag_seconds))[10m:1m]) >= 0
          unless on (job, daybook_schema, daybook_projection_name) daybook_projection_state{daybook_projection_role="active", daybook_projection_state=~"paused|outgoing"} == 1
          unless on (job, daybook_schema) daybook_problems{daybook_problem_kind=~"disk_full|crash_loop|worker_failing", daybook_problem_severity="critical"} > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Projection {{ $labels.daybook_projection_name }} is falling behind
          description: Its lag is {{ $value | humanizeDuration }} and not shrinking.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#a-consumer-is-falling-behind

      - alert: DaybookConsumerFallingBehind
        expr: |
          max by (job, daybook_schema, daybook_consumer_name) (daybook_consumer_lag_seconds{daybook_consumer_kind!="relay"}) > 60
          and deriv((max by (job, daybook_schema, daybook_consumer_name) (daybook_consumer_lag_seconds{daybook_consumer_kind!="relay"}))[10m:1m]) >= 0
          unless on (job, daybook_schema, daybook_consumer_name) daybook_consumer_state{daybook_consumer_state="paused"} == 1
          unless on (job, daybook_schema) daybook_problems{daybook_problem_kind=~"disk_full|crash_loop|worker_failing", daybook_problem_severity="critical"} > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Consumer {{ $labels.daybook_consumer_name }} is falling behind
          description: Its lag is {{ $value | humanizeDuration }} and not shrinking.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#a-consumer-is-falling-behind

      - alert: DaybookSafeHeadStalled
        expr: max by (job, daybook_schema) (daybook_eventstore_safe_head_stall_seconds) > 30
        for: 1m
        labels: {severity: page}
        annotations:
          summary: An open transaction stalls all consumers
          description: It has hidden new events or blocked appends for {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#all-consumers-are-stalled

      - alert: DaybookCheckpointAheadOfHead
        expr: max by (job, daybook_schema) (daybook_checkpoint_ahead) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: A checkpoint is ahead of the log
          description: Processed events are no longer in the log.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#a-checkpoint-is-ahead-of-the-log

      - alert: DaybookOutboxStale
        expr: |
          max by (job, daybook_schema) (daybook_outbox_oldest_age_seconds) > 60
          unless on (job, daybook_schema) daybook_consumer_state{daybook_consumer_kind="relay", daybook_consumer_state="paused"} == 1
          unless on (job, daybook_schema) daybook_problems{daybook_problem_kind=~"disk_full|crash_loop|worker_failing", daybook_problem_severity="critical"} > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Messages are not reaching the broker
          description: The oldest has waited for {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#the-outbox-keeps-growing

      - alert: DaybookDeadLetterStorm
        expr: |
          max by (job, daybook_schema, daybook_handler_name) (daybook_deadletter_count)
            - min by (job, daybook_schema, daybook_handler_name) (min_over_time(daybook_deadletter_count[10m])) >= 50
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Many messages are failing in {{ $labels.daybook_handler_name }}
          description: "{{ $value }} dead letters arrived within ten minutes."
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#dead-letters-are-waiting

      - alert: DaybookTimersOverdue
        expr: max by (job, daybook_schema) (daybook_timer_oldest_overdue_seconds) > 60
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Saga timers are not firing
          description: The oldest is {{ $value | humanizeDuration }} late.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#timers-or-schedules-are-late

      - alert: DaybookSagaCompensationFailed
        expr: max by (job, daybook_schema, daybook_saga_type) (daybook_saga_stuck{daybook_saga_stuck_reason="compensation_failed"}) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Saga {{ $labels.daybook_saga_type }} cannot undo a step
          description: A compensation failed in {{ $value }} of its instances.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#a-saga-is-stuck

      # A stray success interrupts this problem, so the rule averages it.
      - alert: DaybookSagaNotCompleting
        expr: max by (job, daybook_schema) (avg_over_time(daybook_problems{daybook_problem_kind="saga_not_completing"}[5m])) > 0.3
        for: 2m
        labels: {severity: page}
        annotations:
          summary: A saga has stopped completing
          description: Nearly all its new instances are compensated. `daybook status` names the step and the code.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#a-saga-has-stopped-completing

      - alert: DaybookCommandErrorBudgetBurn
        expr: |
          sum by (job, daybook_schema) (rate(daybook_command_duration_seconds_count{daybook_command_outcome="failed", error_type!~"canceled|overloaded"}[5m]))
            / sum by (job, daybook_schema) (rate(daybook_command_duration_seconds_count[5m])) > 14.4 * 0.001
          and
          sum by (job, daybook_schema) (rate(daybook_command_duration_seconds_count{daybook_command_outcome="failed", error_type!~"canceled|overloaded"}[1h]))
            / sum by (job, daybook_schema) (rate(daybook_command_duration_seconds_count[1h])) > 14.4 * 0.001
          unless on (job, daybook_schema) daybook_problems{daybook_problem_kind=~"disk_full|writes_failing", daybook_problem_severity="critical"} > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Commands are failing
          description: "{{ $value | humanizePercentage }} fail, against an objective of 99.9% success."
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#commands-are-failing

      - alert: DaybookCommandsShed
        expr: sum by (job, daybook_schema) (rate(daybook_command_shed_commands_total[5m])) > 0.1
        for: 10m
        labels: {severity: page}
        annotations:
          summary: Commands are rejected under overload
          description: "{{ $value | humanize }} requests per second are shed."
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#commands-are-slow-or-shed

      - alert: DaybookProcessFailing
        expr: max by (job, daybook_schema) (daybook_problems{daybook_problem_kind="process_failing"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: One process fails or keeps dying
          description: The others do its work. `daybook status` names it.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#one-process-fails

      - alert: DaybookCommandNotSucceeding
        expr: max by (job, daybook_schema) (avg_over_time(daybook_suspicions{daybook_problem_kind="command_not_succeeding"}[5m])) > 0.3
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: A command type has stopped succeeding
          description: Nearly all its new commands are refused, which may be right. `daybook status` names the type.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#a-command-type-has-stopped-succeeding

      - alert: DaybookDeadLettersWaiting
        expr: max by (job, daybook_schema, daybook_handler_name) (daybook_deadletter_count) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Consumer {{ $labels.daybook_handler_name }} has dead letters
          description: An operator must unblock {{ $value }} of its partition keys.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#dead-letters-are-waiting

      - alert: DaybookSagasStuck
        expr: max by (job, daybook_schema, daybook_saga_type, daybook_saga_stuck_reason) (daybook_saga_stuck{daybook_saga_stuck_reason!="compensation_failed"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Saga {{ $labels.daybook_saga_type }} has stuck instances
          description: The reason is {{ $labels.daybook_saga_stuck_reason }}.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#a-saga-is-stuck

      - alert: DaybookSchedulesLate
        expr: max by (job, daybook_schema) (daybook_schedule_oldest_overdue_seconds) > 60
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: A scheduled job is late
          description: It was due {{ $value | humanizeDuration }} ago.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#timers-or-schedules-are-late

      - alert: DaybookConcurrencyConflictsHigh
        expr: |
          sum by (job, daybook_schema) (rate(daybook_eventstore_append_duration_seconds_count{error_type="conflict"}[5m]))
            / sum by (job, daybook_schema) (rate(daybook_eventstore_append_duration_seconds_count[5m])) > 0.1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Commands compete for the same streams
          description: "{{ $value | humanizePercentage }} of appends conflict."
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#commands-are-slow-or-shed

      - alert: DaybookAppendSlow
        expr: histogram_quantile(0.99, sum by (job, daybook_schema, le) (rate(daybook_eventstore_append_duration_seconds_bucket[5m]))) > 0.5
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Appends are slow
          description: The 99th percentile is {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#commands-are-slow-or-shed

      - alert: DaybookReadYourWritesTimeouts
        expr: |
          sum by (job, daybook_schema, daybook_projection_name) (rate(daybook_projection_wait_duration_seconds_count{daybook_wait_outcome="timeout"}[5m]))
            / sum by (job, daybook_schema, daybook_projection_name) (rate(daybook_projection_wait_duration_seconds_count[5m])) > 0.01
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Reads of {{ $labels.daybook_projection_name }} time out
          description: "{{ $value | humanizePercentage }} of token waits end before the projection catches up."
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#a-consumer-is-falling-behind

      - alert: DaybookRebuildStalled
        expr: |
          max by (job, daybook_schema, daybook_projection_name) (
            daybook_projection_state{daybook_projection_state=~"waiting|blocked"} == 1
            or daybook_projection_state{daybook_projection_role!="active", daybook_projection_state=~"no_worker|stopped"} == 1
            or (
              daybook_projection_state{daybook_projection_state="rebuilding"} == 1
              and ignoring (daybook_projection_state) delta(daybook_projection_rebuild_progress_ratio[10m]) <= 0
            )
          )
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: The rebuild of {{ $labels.daybook_projection_name }} is stalled
          description: It has no worker, is blocked, or is not gaining on the log.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#a-rebuild-does-not-finish

      - alert: DaybookQueuedCommandsFailed
        expr: sum by (job, daybook_schema, daybook_command_type) (increase(daybook_command_queue_failures_total[1h])) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: An asynchronous {{ $labels.daybook_command_type }} command failed
          description: The dispatcher gave up on it within the last hour.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#commands-are-failing

      - alert: DaybookMessagesRetrying
        expr: max by (job, daybook_schema, daybook_handler_name) (daybook_deadletter_retrying) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Consumer {{ $labels.daybook_handler_name }} keeps retrying messages
          description: Retries block {{ $value }} of its partition keys, which does not count as lag.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#dead-letters-are-waiting

      - alert: DaybookScheduleFailed
        expr: max by (job, daybook_schema) (daybook_schedule_failed) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: A scheduled job failed
          description: The last firing failed in {{ $value }} of the schedules.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#timers-or-schedules-are-late

      - alert: DaybookErasureOverdue
        expr: max by (job, daybook_schema) (daybook_erasure_oldest_age_seconds) > 600
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: An erasure is unfinished
          description: It was requested {{ $value | humanizeDuration }} ago.
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#an-erasure-does-not-finish

      - alert: DaybookProblemWaiting
        expr: |
          max by (job, daybook_schema, daybook_problem_kind) (
            daybook_problems{daybook_problem_severity="warning", daybook_problem_kind=~"writes_failing|crash_loop|worker_failing|work_failing|commands_limited|long_transaction|table_locked"}
            or daybook_problems{daybook_problem_kind=~"inbox_gap|retrying|commands_failed|late_events|tags_not_ready|duplicate_values|view_differs|findings|replication_slot|paused|tenant_stuck|mirror_behind"}
            or (daybook_problems{daybook_problem_kind=~"lag|commands_retrying|breaker_open|no_handler"} unless on (job, daybook_schema) ALERTS{alertname=~"Daybook.*FallingBehind"})
            or (daybook_problems{daybook_problem_kind="rebuild"} unless on (job, daybook_schema) ALERTS{alertname="DaybookRebuildStalled"})
          ) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Work needs an operator ({{ $labels.daybook_problem_kind }})
          description: "`daybook status` names the cause and the remedy."
          runbook_url: https://github.com/daybook-go/daybook/blob/main/docs/operations/runbooks.md#status-reports-a-problem
