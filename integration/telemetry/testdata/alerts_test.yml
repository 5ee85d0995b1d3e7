# Each alert is checked before it fires, while it fires, and after it has resolved.
rule_files: [../../../cap/capotel/alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'gocap_health{job="shop",instance="a",gocap_check="storage"}', values: 1x9 0x19 1x30}
      - {series: 'gocap_health{job="shop",instance="b",gocap_check="storage"}', values: 1x60}
    alert_rule_test:
      - {eval_time: 10m, alertname: GocapDatabaseUnavailable, exp_alerts: []}
      - eval_time: 11m
        alertname: GocapDatabaseUnavailable
        exp_alerts:
          - exp_labels: {severity: critical, job: shop, instance: a, gocap_check: storage}
            exp_annotations:
              summary: a cannot use its database.
              runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#the-database-is-unavailable
      - {eval_time: 30m, alertname: GocapDatabaseUnavailable, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'gocap_health{job="shop",instance="a",gocap_check="transport"}', values: 1x9 0x19 1x30}
      - {series: 'gocap_health{job="shop",instance="b",gocap_check="transport"}', values: 1x60}
    alert_rule_test:
      - {eval_time: 11m, alertname: GocapBrokerUnavailable, exp_alerts: []}
      - eval_time: 12m
        alertname: GocapBrokerUnavailable
        exp_alerts:
          - exp_labels: {severity: critical, job: shop, instance: a, gocap_check: transport}
            exp_annotations:
              summary: a cannot reach the broker.
              runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-are-not-sent
      - {eval_time: 30m, alertname: GocapBrokerUnavailable, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'gocap_health{job="shop",instance="a",gocap_check="ok"}', values: 1x9 0x19 1x30}
      - {series: 'gocap_health{job="shop",instance="b",gocap_check="ok"}', values: 1x60}
      - {series: 'gocap_health{job="shop",instance="c",gocap_check="ok"}', values: 0x60}
      - {series: 'gocap_health{job="shop",instance="c",gocap_check="storage"}', values: 0x60}
    alert_rule_test:
      - {eval_time: 11m, alertname: GocapUnhealthy, exp_alerts: []}
      - eval_time: 12m
        alertname: GocapUnhealthy
        exp_alerts:
          - exp_labels: {severity: critical, job: shop, instance: a, gocap_check: ok}
            exp_annotations:
              summary: a is stalled or not running.
              runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#an-instance-is-unhealthy
      - {eval_time: 30m, alertname: GocapUnhealthy, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'gocap_backlog_overdue_seconds{job="shop",instance="a",gocap_box="published"}', values: 60x9 61x19 0x30}
      - {series: 'gocap_backlog_overdue_seconds{job="shop",instance="b",gocap_box="published"}', values: 60x9 61x19 0x30}
    alert_rule_test:
      - {eval_time: 14m, alertname: GocapOutboxBacklog, exp_alerts: []}
      - eval_time: 15m
        alertname: GocapOutboxBacklog
        exp_alerts:
          - exp_labels: {severity: critical, job: shop}
            exp_annotations:
              summary: shop has messages that wait over a minute to be sent.
              runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-are-not-sent
      - {eval_time: 30m, alertname: GocapOutboxBacklog, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'gocap_unroutable_topics{job="shop",instance="a"}', values: 0x9 1x19 0x30}
    alert_rule_test:
      - {eval_time: 24m, alertname: GocapUnroutableMessages, exp_alerts: []}
      - eval_time: 25m
        alertname: GocapUnroutableMessages
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: shop publishes to a topic without subscribers.
              runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-are-not-sent
      - {eval_time: 30m, alertname: GocapUnroutableMessages, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'gocap_backlog_overdue_seconds{job="shop",instance="a",messaging_consumer_group_name="billing",gocap_box="received"}', values: 300x9 301x19 0x30}
      - {series: 'gocap_backlog_overdue_seconds{job="shop",instance="a",messaging_consumer_group_name="paused",gocap_box="received"}', values: 300x9 301x19 0x30}
      - {series: 'gocap_group_paused{job="shop",instance="a",messaging_consumer_group_name="paused"}', values: 1x60}
      - {series: 'gocap_group_paused{job="shop",instance="a",messaging_consumer_group_name="billing"}', values: 1x60}
      - {series: 'gocap_group_paused{job="shop",instance="b",messaging_consumer_group_name="billing"}', values: 0x60}
    alert_rule_test:
      - {eval_time: 14m, alertname: GocapInboxBacklog, exp_alerts: []}
      - eval_time: 15m
        alertname: GocapInboxBacklog
        exp_alerts:
          - exp_labels: {severity: critical, job: shop, messaging_consumer_group_name: billing}
            exp_annotations:
              summary: Group billing is over five minutes behind.
              runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-are-not-handled
      - {eval_time: 30m, alertname: GocapInboxBacklog, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'gocap_group_paused{job="shop",instance="a",messaging_consumer_group_name="billing"}', values: 1x69 0x5}
    alert_rule_test:
      - {eval_time: 59m, alertname: GocapGroupPaused, exp_alerts: []}
      - eval_time: 60m
        alertname: GocapGroupPaused
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, messaging_consumer_group_name: billing}
            exp_annotations:
              summary: Group billing has been paused for an hour.
              runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-are-not-handled
      - {eval_time: 70m, alertname: GocapGroupPaused, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'gocap_subscription_paused{job="shop",instance="a",messaging_consumer_group_name="shop",gocap_subscriber="mail"}', values: 1x69 0x5}
    alert_rule_test:
      - {eval_time: 59m, alertname: GocapSubscriptionPaused, exp_alerts: []}
      - eval_time: 60m
        alertname: GocapSubscriptionPaused
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, messaging_consumer_group_name: shop, gocap_subscriber: mail}
            exp_annotations:
              summary: Subscription mail has been paused for an hour.
              runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-are-not-handled
      - {eval_time: 70m, alertname: GocapSubscriptionPaused, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'messaging_process_duration_seconds_count{job="shop",instance="a",messaging_consumer_group_name="billing"}', values: 0+100x60}
      - {series: 'messaging_process_duration_seconds_count{job="shop",instance="a",messaging_consumer_group_name="mail"}', values: 0+100x60}
      - {series: 'messaging_process_duration_seconds_count{job="shop",instance="a",messaging_consumer_group_name="billing",error_type="_OTHER"}', values: 0+20x20 400x40}
      - {series: 'messaging_process_duration_seconds_count{job="shop",instance="a",messaging_consumer_group_name="mail",error_type="_OTHER"}', values: 0+10x60}
    alert_rule_test:
      - {eval_time: 9m, alertname: GocapHandlerErrors, exp_alerts: []}
      - eval_time: 15m
        alertname: GocapHandlerErrors
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, messaging_consumer_group_name: billing}
            exp_annotations:
              summary: Over 10% of the attempts of group billing fail.
              runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-fail
      - {eval_time: 30m, alertname: GocapHandlerErrors, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'gocap_messages{job="shop",instance="a",messaging_consumer_group_name="billing",gocap_box="received",gocap_state="failed"}', values: 0x9 5x19 0x30}
      - {series: 'gocap_messages{job="shop",instance="b",messaging_consumer_group_name="billing",gocap_box="received",gocap_state="failed"}', values: 0x9 5x19 0x30}
      - {series: 'gocap_messages{job="shop",instance="a",messaging_consumer_group_name="mail",gocap_box="received",gocap_state="retrying"}', values: 5x60}
    alert_rule_test:
      - {eval_time: 9m, alertname: GocapFailedMessages, exp_alerts: []}
      - eval_time: 10m
        alertname: GocapFailedMessages
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, messaging_consumer_group_name: billing, gocap_box: received}
            exp_annotations:
              summary: shop holds permanently failed messages.
              runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-fail
      - {eval_time: 30m, alertname: GocapFailedMessages, exp_alerts: []}

  - interval: 1m
    input_series:
      # A failure at 10m, a missed scrape at 30m, and a restart at 40m that a failure at 43m and another restart follow.
      - series: 'gocap_last_failure_time_seconds{job="shop",instance="a",messaging_consumer_group_name="billing",gocap_box="received"}'
        values: _x10 600x19 stale 600x8 stale _ _ 2580 stale
    alert_rule_test:
      - {eval_time: 9m, alertname: GocapNewFailures, exp_alerts: []}
      - eval_time: 12m
        alertname: GocapNewFailures
        exp_alerts: &new_failures
          - exp_labels: {severity: critical, job: shop, messaging_consumer_group_name: billing, gocap_box: received}
            exp_annotations:
              summary: Messages of shop failed permanently in the last 15 minutes.
              runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-fail
      - {eval_time: 26m, alertname: GocapNewFailures, exp_alerts: []}
      - {eval_time: 31m, alertname: GocapNewFailures, exp_alerts: []}
      - {eval_time: 43m, alertname: GocapNewFailures, exp_alerts: *new_failures}
      - {eval_time: 55m, alertname: GocapNewFailures, exp_alerts: *new_failures}
      - {eval_time: 60m, alertname: GocapNewFailures, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'gocap_sagas_stuck{job="shop",instance="a",gocap_saga="checkout",gocap_state="attention"}', values: 0 2}
    alert_rule_test:
      - {eval_time: 0m, alertname: GocapStuckSagas, exp_alerts: []}
      - eval_time: 1m
        alertname: GocapStuckSagas
        exp_alerts:
          - exp_labels: {severity: critical, job: shop, gocap_saga: checkout, gocap_state: attention}
            exp_annotations:
              summary: Sagas named checkout cannot continue.
              runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-fail

  - interval: 1m
    input_series:
      - {series: 'gocap_breaker_open{job="shop",instance="a",messaging_consumer_group_name="billing",gocap_subscriber="mail"}', values: 0 1 1 1 0}
      - {series: 'gocap_subscription_paused{job="shop",instance="a",messaging_consumer_group_name="billing",gocap_subscriber="mail"}', values: 0x4}
      - {series: 'gocap_group_paused{job="shop",instance="b",messaging_consumer_group_name="billing"}', values: 1x4}
      - {series: 'gocap_breaker_open{job="shop",instance="a",messaging_consumer_group_name="billing",gocap_subscriber="paused"}', values: 1x4}
      - {series: 'gocap_subscription_paused{job="shop",instance="a",messaging_consumer_group_name="billing",gocap_subscriber="paused"}', values: 1x4}
      - {series: 'gocap_breaker_open{job="shop",instance="a",messaging_consumer_group_name="paused",gocap_subscriber="mail"}', values: 1x4}
      - {series: 'gocap_group_paused{job="shop",instance="a",messaging_consumer_group_name="paused"}', values: 1x4}
    alert_rule_test:
      - {eval_time: 2m, alertname: GocapBreakerOpen, exp_alerts: []}
      - eval_time: 3m
        alertname: GocapBreakerOpen
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, messaging_consumer_group_name: billing, gocap_subscriber: mail}
            exp_annotations:
              summary: The circuit breaker of mail is open.
              runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-fail
      - {eval_time: 4m, alertname: GocapBreakerOpen, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'gocap_subscriptions_expiring{job="shop",instance="a",messaging_consumer_group_name="billing"}', values: 0 1 0}
    alert_rule_test:
      - {eval_time: 0m, alertname: GocapMessagesExpire, exp_alerts: []}
      - eval_time: 1m
        alertname: GocapMessagesExpire
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, messaging_consumer_group_name: billing}
            exp_annotations:
              summary: Messages of group billing keep expiring.
              runbook_url: https://github.com/capbus/gocap/blob/main/docs/operating.md#messages-are-not-handled
      - {eval_time: 2m, alertname: GocapMessagesExpire, exp_alerts: []}
