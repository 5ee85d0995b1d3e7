# Prometheus alert rules for the metrics of package capotel; see docs/metrics.md.
groups:
  - name: gocap
    rules:
      - alert: GocapDatabaseUnavailable
        expr: gocap_health{gocap_check="storage"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use its database."
          runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#the-database-is-unavailable

      - alert: GocapBrokerUnavailable
        expr: gocap_health{gocap_check="transport"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach the broker."
          runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-are-not-sent

      # Covers stalls, lost leases and failing receivers, unless an outage explains them.
      - alert: GocapUnhealthy
        expr: |
          gocap_health{gocap_check="ok"} == 0
          unless on (job, instance) gocap_health{gocap_check=~"storage|transport"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is stalled or not running."
          runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#an-instance-is-unhealthy

      - alert: GocapOutboxBacklog
        expr: max by (job) (gocap_backlog_overdue_seconds{gocap_box="published"}) > 60
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has messages that wait over a minute to be sent."
          runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-are-not-sent

      - alert: GocapUnroutableMessages
        expr: max by (job) (gocap_unroutable_topics) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} publishes to a topic without subscribers."
          runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-are-not-sent

      # Also covers a subscription without an instance.
      - alert: GocapInboxBacklog
        expr: |
          max by (job, messaging_consumer_group_name) (gocap_backlog_overdue_seconds{gocap_box="received"}) > 300
          unless min by (job, messaging_consumer_group_name) (gocap_group_paused) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.messaging_consumer_group_name }} is over five minutes behind."
          runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-are-not-handled

      - alert: GocapGroupPaused
        expr: max by (job, messaging_consumer_group_name) (gocap_group_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.messaging_consumer_group_name }} has been paused for an hour."
          runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-are-not-handled

      - alert: GocapSubscriptionPaused
        expr: max by (job, messaging_consumer_group_name, gocap_subscriber) (gocap_subscription_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Subscription {{ $labels.gocap_subscriber }} has been paused for an hour."
          runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-are-not-handled

      - alert: GocapHandlerErrors
        expr: |
          sum by (job, messaging_consumer_group_name) (rate(messaging_process_duration_seconds_count{error_type!=""}[5m]))
          / sum by (job, messaging_consumer_group_name) (rate(messaging_process_duration_seconds_count[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Over 10% of the attempts of group {{ $labels.messaging_consumer_group_name }} fail."
          runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-fail

      # Fires until the messages are retried or deleted. Given-up and erased ones do not count.
      - alert: GocapFailedMessages
        expr: max by (job, gocap_box, messaging_consumer_group_name) (gocap_messages{gocap_state="failed"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} holds permanently failed messages."
          runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-fail

      # Also covers messages parked in the broker. It uses a timestamp, because increase() misses
      # a counter's first value. The range keeps it firing when the process restarts.
      - alert: GocapNewFailures
        expr: |
          time() - max by (job, gocap_box, messaging_consumer_group_name) (max_over_time(gocap_last_failure_time_seconds[15m])) < 900
        labels: {severity: critical}
        annotations:
          summary: "Messages of {{ $labels.job }} failed permanently in the last 15 minutes."
          runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-fail

      - alert: GocapStuckSagas
        expr: max by (job, gocap_saga, gocap_state) (gocap_sagas_stuck) > 0
        labels: {severity: critical}
        annotations:
          summary: "Sagas named {{ $labels.gocap_saga }} cannot continue."
          runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-fail

      - alert: GocapBreakerOpen
        expr: >-
          max by (job, messaging_consumer_group_name, gocap_subscriber) (
            gocap_breaker_open
            unless gocap_subscription_paused == 1
            unless ignoring (gocap_subscriber) gocap_group_paused == 1
          ) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The circuit breaker of {{ $labels.gocap_subscriber }} is open."
          runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-fail

      - alert: GocapMessagesExpire
        expr: max by (job, messaging_consumer_group_name) (gocap_subscriptions_expiring) > 0
        labels: {severity: warning}
        annotations:
          summary: "Messages of group {{ $labels.messaging_consumer_group_name }} keep expiring."
          runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-are-not-handled
