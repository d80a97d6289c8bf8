# Run with: promtool test rules alerts_test.yaml
# Each job is one scenario. The jobs in exp_samples must fire, and the others must stay quiet.
rule_files: [../alerts.yaml]
tests:
  - name: DaybookCollectorAbsent
    interval: 1m
    input_series:
      - {series: 'daybook_collector_up{job="gone"}', values: 1x5 stale}
      - {series: 'daybook_collector_up{job="no-database"}', values: 1x5 0x34}
      - {series: 'daybook_collector_up{job="one-store-gone", daybook_schema="a"}', values: 1x5 stale}
      - {series: 'daybook_collector_up{job="one-store-gone", daybook_schema="b"}', values: 1x40}
      - {series: 'daybook_collector_up{job="survivor", instance="a"}', values: 1x5 stale}
      - {series: 'daybook_collector_up{job="survivor", instance="b"}', values: 0x40}
      - {series: 'daybook_collector_up{job="survivor", instance="c"}', values: 1x40}
      - {series: 'daybook_collector_up{job="restart"}', values: 1x29 stale 1x9}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookCollectorAbsent", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="gone"}', value: 1}
          - {labels: '{job="no-database"}', value: 1}
          - {labels: '{job="one-store-gone"}', value: 1}

  - name: DaybookProjectionDown
    interval: 1m
    input_series:
      - {series: 'daybook_projection_state{job="dead", daybook_projection_name="orders", daybook_projection_role="active", daybook_projection_state="no_worker"}', values: 1x40}
      - {series: 'daybook_projection_state{job="restart", daybook_projection_name="orders", daybook_projection_role="active", daybook_projection_state="no_worker"}', values: 0x29 1 0x9}
      - {series: 'daybook_projection_state{job="paused", daybook_projection_name="orders", daybook_projection_role="active", daybook_projection_state="paused"}', values: 1x40}
      - {series: 'daybook_projection_state{job="paused", daybook_projection_name="orders", daybook_projection_role="active", daybook_projection_state="no_worker"}', values: 0x40}
      - {series: 'daybook_projection_state{job="retired", daybook_projection_name="orders", daybook_projection_role="retired", daybook_projection_state="retired"}', values: 1x40}
      - {series: 'daybook_projection_state{job="replaced", daybook_projection_name="orders", daybook_projection_role="active", daybook_projection_state="outgoing"}', values: 1x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookProjectionDown", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="dead"}', value: 1}

  - name: DaybookProjectionFailed
    interval: 1m
    input_series:
      - {series: 'daybook_projection_state{job="stopped", daybook_projection_name="orders", daybook_projection_role="active", daybook_projection_state="stopped"}', values: 1x40}
      - {series: 'daybook_projection_state{job="build", daybook_projection_name="orders", daybook_projection_role="building", daybook_projection_state="stopped"}', values: 1x40}
      - {series: 'daybook_projection_state{job="running", daybook_projection_name="orders", daybook_projection_role="active", daybook_projection_state="stopped"}', values: 0x40}
      - {series: 'daybook_projection_state{job="paused", daybook_projection_name="orders", daybook_projection_role="active", daybook_projection_state="paused"}', values: 1x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookProjectionFailed", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="stopped"}', value: 1}

  - name: DaybookConsumerDown
    interval: 1m
    input_series:
      - {series: 'daybook_consumer_state{job="saga", daybook_consumer_name="saga", daybook_consumer_kind="saga", daybook_consumer_state="no_worker"}', values: 1x40}
      - {series: 'daybook_consumer_state{job="relay", daybook_consumer_name="relay", daybook_consumer_kind="relay", daybook_consumer_state="no_worker"}', values: 1x40}
      - {series: 'daybook_consumer_state{job="dispatcher", daybook_consumer_name="dispatcher", daybook_consumer_kind="dispatcher", daybook_consumer_state="no_worker"}', values: 1x40}
      - {series: 'daybook_consumer_state{job="inbox", daybook_consumer_name="inbox", daybook_consumer_kind="inbox", daybook_consumer_state="no_worker"}', values: 1x40}
      - {series: 'daybook_consumer_state{job="stopped", daybook_consumer_name="saga", daybook_consumer_kind="saga", daybook_consumer_state="stopped"}', values: 1x40}
      - {series: 'daybook_consumer_state{job="restart", daybook_consumer_name="saga", daybook_consumer_kind="saga", daybook_consumer_state="no_worker"}', values: 0x29 1 0x9}
      - {series: 'daybook_consumer_state{job="paused", daybook_consumer_name="relay", daybook_consumer_kind="relay", daybook_consumer_state="paused"}', values: 1x40}
      - {series: 'daybook_consumer_state{job="paused", daybook_consumer_name="relay", daybook_consumer_kind="relay", daybook_consumer_state="no_worker"}', values: 0x40}
      - {series: 'daybook_consumer_state{job="retired", daybook_consumer_name="saga", daybook_consumer_kind="saga", daybook_consumer_state="retired"}', values: 1x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookConsumerDown", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="saga"}', value: 1}
          - {labels: '{job="relay"}', value: 1}
          - {labels: '{job="dispatcher"}', value: 1}
          - {labels: '{job="inbox"}', value: 1}
          - {labels: '{job="stopped"}', value: 1}

  - name: DaybookProjectionFallingBehind
    interval: 1m
    input_series:
      - {series: 'daybook_projection_lag_seconds{job="growing", daybook_projection_name="orders"}', values: 0+60x40}
      - {series: 'daybook_projection_state{job="growing", daybook_projection_name="orders", daybook_projection_role="active", daybook_projection_state="paused"}', values: 0x40}
      - {series: 'daybook_projection_state{job="growing", daybook_projection_name="orders", daybook_projection_role="shadow", daybook_projection_state="paused"}', values: 1x40}
      - {series: 'daybook_projection_state{job="growing", daybook_projection_name="other", daybook_projection_role="active", daybook_projection_state="paused"}', values: 1x40}
      - {series: 'daybook_projection_lag_seconds{job="draining", daybook_projection_name="orders"}', values: 1000-20x40}
      - {series: 'daybook_projection_lag_seconds{job="small", daybook_projection_name="orders"}', values: 0+1x40}
      - {series: 'daybook_projection_lag_seconds{job="paused", daybook_projection_name="orders"}', values: 0+60x40}
      - {series: 'daybook_projection_state{job="paused", daybook_projection_name="orders", daybook_projection_role="active", daybook_projection_state="paused"}', values: 1x40}
      - {series: 'daybook_projection_lag_seconds{job="replaced", daybook_projection_name="orders"}', values: 0+60x40}
      - {series: 'daybook_projection_state{job="replaced", daybook_projection_name="orders", daybook_projection_role="active", daybook_projection_state="outgoing"}', values: 1x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookProjectionFallingBehind", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="growing"}', value: 1}

  - name: DaybookConsumerFallingBehind
    interval: 1m
    input_series:
      - {series: 'daybook_consumer_lag_seconds{job="growing", daybook_consumer_name="dispatcher", daybook_consumer_kind="dispatcher"}', values: 0+60x40}
      - {series: 'daybook_consumer_state{job="growing", daybook_consumer_name="dispatcher", daybook_consumer_kind="dispatcher", daybook_consumer_state="paused"}', values: 0x40}
      - {series: 'daybook_consumer_lag_seconds{job="draining", daybook_consumer_name="saga", daybook_consumer_kind="saga"}', values: 1000-20x40}
      - {series: 'daybook_consumer_lag_seconds{job="relay", daybook_consumer_name="relay", daybook_consumer_kind="relay"}', values: 0+60x40}
      - {series: 'daybook_consumer_lag_seconds{job="paused", daybook_consumer_name="saga", daybook_consumer_kind="saga"}', values: 0+60x40}
      - {series: 'daybook_consumer_state{job="paused", daybook_consumer_name="saga", daybook_consumer_kind="saga", daybook_consumer_state="paused"}', values: 1x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookConsumerFallingBehind", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="growing"}', value: 1}

  - name: DaybookSafeHeadStalled
    interval: 1m
    input_series:
      - {series: 'daybook_eventstore_safe_head_stall_seconds{job="held"}', values: 0+60x40}
      - {series: 'daybook_eventstore_safe_head_stall_seconds{job="busy"}', values: 2x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookSafeHeadStalled", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="held"}', value: 1}

  - name: DaybookCheckpointAheadOfHead
    interval: 1m
    input_series:
      - {series: 'daybook_checkpoint_ahead{job="restored"}', values: 1x40}
      - {series: 'daybook_checkpoint_ahead{job="healthy"}', values: 0x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookCheckpointAheadOfHead", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="restored"}', value: 1}

  - name: DaybookOutboxStale
    interval: 1m
    input_series:
      - {series: 'daybook_outbox_oldest_age_seconds{job="stale"}', values: 0+60x40}
      - {series: 'daybook_outbox_oldest_age_seconds{job="healthy"}', values: 1x40}
      - {series: 'daybook_outbox_oldest_age_seconds{job="paused"}', values: 0+60x40}
      - {series: 'daybook_consumer_state{job="paused", daybook_consumer_name="relay", daybook_consumer_kind="relay", daybook_consumer_state="paused"}', values: 1x40}
      - {series: 'daybook_consumer_state{job="stale", daybook_consumer_name="relay", daybook_consumer_kind="relay", daybook_consumer_state="paused"}', values: 0x40}
      - {series: 'daybook_consumer_state{job="stale", daybook_consumer_name="saga", daybook_consumer_kind="saga", daybook_consumer_state="paused"}', values: 1x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookOutboxStale", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="stale"}', value: 1}

  - name: DaybookDeadLetterStorm
    interval: 1m
    input_series:
      - {series: 'daybook_deadletter_count{job="storm"}', values: 0+10x40}
      - {series: 'daybook_deadletter_count{job="trickle"}', values: 0+1x40}
      - {series: 'daybook_deadletter_count{job="old"}', values: 500x40}
      - {series: 'daybook_deadletter_count{job="redrive"}', values: 1000-20x40}
      - {series: 'daybook_deadletter_count{job="deploy", instance="old"}', values: 0x24 stale}
      - {series: 'daybook_deadletter_count{job="deploy", instance="new"}', values: _x26 80x14}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookDeadLetterStorm", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="storm"}', value: 1}
          - {labels: '{job="deploy"}', value: 1}

  - name: DaybookTimersOverdue
    interval: 1m
    input_series:
      - {series: 'daybook_timer_oldest_overdue_seconds{job="late"}', values: 0+60x40}
      - {series: 'daybook_timer_oldest_overdue_seconds{job="busy"}', values: 40x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookTimersOverdue", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="late"}', value: 1}

  - name: DaybookSagaCompensationFailed
    interval: 1m
    input_series:
      - {series: 'daybook_saga_stuck{job="failed", daybook_saga_stuck_reason="compensation_failed"}', values: 1x40}
      - {series: 'daybook_saga_stuck{job="other", daybook_saga_stuck_reason="compensation_failed"}', values: 0x40}
      - {series: 'daybook_saga_stuck{job="other", daybook_saga_stuck_reason="dead_letter"}', values: 1x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookSagaCompensationFailed", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="failed"}', value: 1}

  - name: DaybookCommandErrorBudgetBurn
    interval: 1m
    input_series:
      - {series: 'daybook_command_duration_seconds_count{job="failing", daybook_command_outcome="accepted"}', values: 0+60x40}
      - {series: 'daybook_command_duration_seconds_count{job="failing", daybook_command_outcome="failed", error_type="database"}', values: 0+3x40}
      - {series: 'daybook_command_duration_seconds_count{job="recovered", daybook_command_outcome="accepted"}', values: 0+60x40}
      - {series: 'daybook_command_duration_seconds_count{job="recovered", daybook_command_outcome="failed", error_type="database"}', values: 0+60x10 600x29}
      - {series: 'daybook_command_duration_seconds_count{job="spike", daybook_command_outcome="accepted"}', values: 0+60x40}
      - {series: 'daybook_command_duration_seconds_count{job="spike", daybook_command_outcome="failed", error_type="database"}', values: 0x26 10x13}
      - {series: 'daybook_command_duration_seconds_count{job="clients", daybook_command_outcome="rejected", error_type="_OTHER"}', values: 0+60x40}
      - {series: 'daybook_command_duration_seconds_count{job="clients", daybook_command_outcome="failed", error_type="canceled"}', values: 0+60x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookCommandErrorBudgetBurn", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="failing"}', value: 1}

  - name: DaybookCommandsShed
    interval: 1m
    input_series:
      - {series: 'daybook_command_shed_commands_total{job="overloaded"}', values: 0+60x40}
      - {series: 'daybook_command_shed_commands_total{job="burst"}', values: 0x26 500x13}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookCommandsShed", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="overloaded"}', value: 1}

  - name: DaybookDeadLettersWaiting
    interval: 1m
    input_series:
      - {series: 'daybook_deadletter_count{job="first"}', values: _x20 1x20}
      - {series: 'daybook_deadletter_count{job="redriven"}', values: 1x20 0x19}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookDeadLettersWaiting", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="first"}', value: 1}

  - name: DaybookSagasStuck
    interval: 1m
    input_series:
      - {series: 'daybook_saga_stuck{job="stuck", daybook_saga_stuck_reason="dead_letter"}', values: 1x40}
      - {series: 'daybook_saga_stuck{job="brief", daybook_saga_stuck_reason="reply_overdue"}', values: 0x29 1 0x9}
      - {series: 'daybook_saga_stuck{job="paged", daybook_saga_stuck_reason="compensation_failed"}', values: 1x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookSagasStuck", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="stuck"}', value: 1}

  - name: DaybookSchedulesLate
    interval: 1m
    input_series:
      - {series: 'daybook_schedule_oldest_overdue_seconds{job="late"}', values: 0+60x40}
      - {series: 'daybook_schedule_oldest_overdue_seconds{job="healthy"}', values: 0x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookSchedulesLate", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="late"}', value: 1}

  - name: DaybookConcurrencyConflictsHigh
    interval: 1m
    input_series:
      - {series: 'daybook_eventstore_append_duration_seconds_count{job="contended"}', values: 0+60x40}
      - {series: 'daybook_eventstore_append_duration_seconds_count{job="contended", error_type="conflict"}', values: 0+20x40}
      - {series: 'daybook_eventstore_append_duration_seconds_count{job="healthy"}', values: 0+60x40}
      - {series: 'daybook_eventstore_append_duration_seconds_count{job="healthy", error_type="conflict"}', values: 0+1x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookConcurrencyConflictsHigh", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="contended"}', value: 1}

  - name: DaybookAppendSlow
    interval: 1m
    input_series:
      - {series: 'daybook_eventstore_append_duration_seconds_bucket{job="slow", le="0.5"}', values: 0+50x40}
      - {series: 'daybook_eventstore_append_duration_seconds_bucket{job="slow", le="1"}', values: 0+60x40}
      - {series: 'daybook_eventstore_append_duration_seconds_bucket{job="slow", le="+Inf"}', values: 0+60x40}
      - {series: 'daybook_eventstore_append_duration_seconds_bucket{job="fast", le="0.5"}', values: 0+60x40}
      - {series: 'daybook_eventstore_append_duration_seconds_bucket{job="fast", le="1"}', values: 0+60x40}
      - {series: 'daybook_eventstore_append_duration_seconds_bucket{job="fast", le="+Inf"}', values: 0+60x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookAppendSlow", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="slow"}', value: 1}

  - name: DaybookReadYourWritesTimeouts
    interval: 1m
    input_series:
      - {series: 'daybook_projection_wait_duration_seconds_count{job="slow", daybook_wait_outcome="satisfied"}', values: 0+60x40}
      - {series: 'daybook_projection_wait_duration_seconds_count{job="slow", daybook_wait_outcome="timeout"}', values: 0+3x40}
      - {series: 'daybook_projection_wait_duration_seconds_count{job="healthy", daybook_wait_outcome="satisfied"}', values: 0+600x40}
      - {series: 'daybook_projection_wait_duration_seconds_count{job="healthy", daybook_wait_outcome="timeout"}', values: 0+1x40}
      - {series: 'daybook_projection_wait_duration_seconds_count{job="healthy", daybook_wait_outcome="canceled"}', values: 0+60x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookReadYourWritesTimeouts", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="slow"}', value: 1}

  - name: DaybookRebuildStalled
    interval: 1m
    input_series:
      - {series: 'daybook_projection_state{job="dead", daybook_projection_name="orders", daybook_projection_role="building", daybook_projection_state="waiting"}', values: 1x40}
      - {series: 'daybook_projection_state{job="blocked", daybook_projection_name="orders", daybook_projection_role="shadow", daybook_projection_state="blocked"}', values: 1x40}
      - {series: 'daybook_projection_state{job="stopped", daybook_projection_name="orders", daybook_projection_role="building", daybook_projection_state="stopped"}', values: 1x40}
      - {series: 'daybook_projection_state{job="stalled", daybook_projection_name="orders", daybook_projection_role="shadow", daybook_projection_state="rebuilding"}', values: 1x40}
      - {series: 'daybook_projection_rebuild_progress_ratio{job="stalled", daybook_projection_name="orders", daybook_projection_role="shadow"}', values: 0.4x40}
      - {series: 'daybook_projection_state{job="advancing", daybook_projection_name="orders", daybook_projection_role="shadow", daybook_projection_state="rebuilding"}', values: 1x40}
      - {series: 'daybook_projection_rebuild_progress_ratio{job="advancing", daybook_projection_name="orders", daybook_projection_role="shadow"}', values: 0+0.01x40}
      - {series: 'daybook_projection_rebuild_progress_ratio{job="advancing", daybook_projection_name="orders", daybook_projection_role="active"}', values: 1x40}
      - {series: 'daybook_projection_state{job="paused", daybook_projection_name="orders", daybook_projection_role="shadow", daybook_projection_state="paused"}', values: 1x40}
      - {series: 'daybook_projection_rebuild_progress_ratio{job="paused", daybook_projection_name="orders", daybook_projection_role="shadow"}', values: 0.4x40}
      - {series: 'daybook_projection_state{job="ready", daybook_projection_name="orders", daybook_projection_role="building", daybook_projection_state="ready"}', values: 1x40}
      - {series: 'daybook_projection_rebuild_progress_ratio{job="ready", daybook_projection_name="orders", daybook_projection_role="building"}', values: 1x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookRebuildStalled", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="dead"}', value: 1}
          - {labels: '{job="blocked"}', value: 1}
          - {labels: '{job="stopped"}', value: 1}
          - {labels: '{job="stalled"}', value: 1}

  - name: DaybookCollectorAbsent when every process is dead
    interval: 1m
    input_series:
      - {series: 'daybook_collector_up{job="gone"}', values: 1x5 stale}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookCollectorAbsent", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="gone"}', value: 1}

  - name: DaybookCollectorAbsent when nothing has reported for a day
    interval: 1m
    input_series:
      - {series: 'up{job="gone"}', values: 0x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookCollectorAbsent", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{}', value: 1}

  - name: DaybookQueuedCommandsFailed
    interval: 1m
    input_series:
      - {series: 'daybook_command_queue_failures_total{job="failing"}', values: 0x10 1x29}
      - {series: 'daybook_command_queue_failures_total{job="healthy"}', values: 3x10 0x29}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookQueuedCommandsFailed", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="failing"}', value: 1}

  - name: DaybookMessagesRetrying
    interval: 1m
    input_series:
      - {series: 'daybook_deadletter_retrying{job="failing"}', values: 1x40}
      - {series: 'daybook_deadletter_retrying{job="healthy"}', values: 0x26 1x13}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookMessagesRetrying", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="failing"}', value: 1}

  - name: DaybookScheduleFailed
    interval: 1m
    input_series:
      - {series: 'daybook_schedule_failed{job="failing"}', values: 1x40}
      - {series: 'daybook_schedule_failed{job="healthy"}', values: 1x20 0x19}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookScheduleFailed", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="failing"}', value: 1}

  - name: DaybookErasureOverdue
    interval: 1m
    input_series:
      - {series: 'daybook_erasure_oldest_age_seconds{job="failing"}', values: 0+60x40}
      - {series: 'daybook_erasure_oldest_age_seconds{job="healthy"}', values: 5x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookErasureOverdue", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="failing"}', value: 1}

  - name: DaybookProblemCritical
    interval: 1m
    input_series:
      - {series: 'daybook_problems{job="disk", daybook_problem_kind="disk_full", daybook_problem_severity="critical"}', values: 1x40}
      - {series: 'daybook_problems{job="writes", daybook_problem_kind="writes_failing", daybook_problem_severity="critical"}', values: 1x40}
      - {series: 'daybook_problems{job="crashes", daybook_problem_kind="crash_loop", daybook_problem_severity="critical"}', values: 1x40}
      - {series: 'daybook_problems{job="history", daybook_problem_kind="history_missing", daybook_problem_severity="critical"}', values: 1x40}
      - {series: 'daybook_problems{job="brief", daybook_problem_kind="worker_failing", daybook_problem_severity="critical"}', values: 0x29 1 0x9}
      - {series: 'daybook_problems{job="build", daybook_problem_kind="worker_failing", daybook_problem_severity="warning"}', values: 1x40}
      - {series: 'daybook_problems{job="own-rule", daybook_problem_kind="no_worker", daybook_problem_severity="critical"}', values: 1x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookProblemCritical", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="disk"}', value: 1}
          - {labels: '{job="writes"}', value: 1}
          - {labels: '{job="crashes"}', value: 1}
          - {labels: '{job="history"}', value: 1}

  - name: DaybookProblemWaiting
    interval: 1m
    input_series:
      - {series: 'daybook_problems{job="step", daybook_problem_kind="retrying", daybook_problem_severity="warning"}', values: 1x40}
      - {series: 'daybook_problems{job="build", daybook_problem_kind="worker_failing", daybook_problem_severity="warning"}', values: 1x40}
      - {series: 'daybook_problems{job="paged", daybook_problem_kind="worker_failing", daybook_problem_severity="critical"}', values: 1x40}
      - {series: 'daybook_problems{job="brief", daybook_problem_kind="retrying", daybook_problem_severity="warning"}', values: 0x27 1x3 0x9}
      - {series: 'daybook_problems{job="own-rule", daybook_problem_kind="dead_letters", daybook_problem_severity="warning"}', values: 1x40}
      - {series: 'daybook_problems{job="switch", daybook_problem_kind="rebuild", daybook_problem_severity="warning"}', values: 1x40}
      - {series: 'daybook_problems{job="blocked", daybook_problem_kind="rebuild", daybook_problem_severity="warning"}', values: 1x40}
      - {series: 'daybook_projection_state{job="blocked", daybook_projection_name="orders", daybook_projection_state="blocked"}', values: 1x40}
      - {series: 'daybook_problems{job="catching-up", daybook_problem_kind="lag", daybook_problem_severity="critical"}', values: 1x40}
      - {series: 'daybook_projection_lag_seconds{job="catching-up", daybook_projection_name="orders"}', values: 9000-60x40}
      - {series: 'daybook_problems{job="falling-behind", daybook_problem_kind="lag", daybook_problem_severity="critical"}', values: 1x40}
      - {series: 'daybook_projection_lag_seconds{job="falling-behind", daybook_projection_name="orders"}', values: 100+60x40}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookProblemWaiting", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="step"}', value: 1}
          - {labels: '{job="build"}', value: 1}
          - {labels: '{job="switch"}', value: 1}
          - {labels: '{job="catching-up"}', value: 1}

  - name: DaybookSagaNotCompleting
    interval: 1m
    input_series:
      - {series: 'daybook_problems{job="stopped", daybook_problem_kind="saga_not_completing", daybook_problem_severity="warning"}', values: 0x20 1x19}
      - {series: 'daybook_problems{job="stray-success", daybook_problem_kind="saga_not_completing", daybook_problem_severity="warning"}', values: 1x28 0 1x10}
      - {series: 'daybook_problems{job="brief", daybook_problem_kind="saga_not_completing", daybook_problem_severity="warning"}', values: 0x26 1 0x12}
      - {series: 'daybook_problems{job="repaired", daybook_problem_kind="saga_not_completing", daybook_problem_severity="warning"}', values: 1x20 0x19}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookSagaNotCompleting", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="stopped"}', value: 1}
          - {labels: '{job="stray-success"}', value: 1}

  - name: DaybookCommandNotSucceeding
    interval: 1m
    input_series:
      - {series: 'daybook_suspicions{job="stopped", daybook_problem_kind="command_not_succeeding"}', values: 0x20 1x19}
      - {series: 'daybook_suspicions{job="stray-success", daybook_problem_kind="command_not_succeeding"}', values: 1x28 0 1x10}
      - {series: 'daybook_suspicions{job="brief", daybook_problem_kind="command_not_succeeding"}', values: 0x26 1 0x12}
      - {series: 'daybook_suspicions{job="repaired", daybook_problem_kind="command_not_succeeding"}', values: 1x20 0x19}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookCommandNotSucceeding", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="stopped"}', value: 1}
          - {labels: '{job="stray-success"}', value: 1}

  - name: DaybookProcessFailing
    interval: 1m
    input_series:
      - {series: 'daybook_problems{job="sick", daybook_problem_kind="process_failing", daybook_problem_severity="warning"}', values: 1x40}
      - {series: 'daybook_problems{job="replaced", daybook_problem_kind="process_failing", daybook_problem_severity="warning"}', values: 0x27 1x3 0x9}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DaybookProcessFailing", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="sick"}', value: 1}

  - name: One cause pages once
    interval: 1m
    input_series:
      - {series: 'daybook_problems{job="broker", daybook_problem_kind="worker_failing", daybook_problem_severity="critical"}', values: 1x40}
      - {series: 'daybook_outbox_oldest_age_seconds{job="broker"}', values: 100+60x40}
      - {series: 'daybook_projection_lag_seconds{job="broker", daybook_projection_name="orders"}', values: 100+60x40}
      - {series: 'daybook_consumer_lag_seconds{job="broker", daybook_consumer_name="commands"}', values: 100+60x40}
      - {series: 'daybook_problems{job="no-report", daybook_problem_kind="worker_failing", daybook_problem_severity="critical"}', values: 0x40}
      - {series: 'daybook_outbox_oldest_age_seconds{job="no-report"}', values: 100+60x40}
    promql_expr_test:
      - expr: count by (job, alertname) (ALERTS{severity="page", alertstate="firing", job!=""})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="broker", alertname="DaybookProblemCritical"}', value: 1}
          - {labels: '{job="no-report", alertname="DaybookOutboxStale"}', value: 1}
