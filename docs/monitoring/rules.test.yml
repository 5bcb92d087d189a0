# promtool test rules rules.test.yml
rule_files: [rules.yml]
evaluation_interval: 1m
tests:
  - name: a long wait names its lock, or the group if no lock is named
    interval: 1m
    input_series:
      - { series: 'fencelock_lock_longest_wait_seconds{fencelock_group="orders",fencelock_lock="order-1"}', values: 60 120 stale }
      - { series: 'fencelock_server_longest_wait_seconds{fencelock_group="orders"}', values: 60 120 0 }
      - { series: 'fencelock_server_longest_wait_seconds{fencelock_group="carts"}', values: 1 61 0 }
      - { series: 'fencelock_lock_longest_wait_seconds{fencelock_group="leader",fencelock_lock="boss"}', values: 999x2 }
      - { series: 'fencelock_server_longest_wait_seconds{fencelock_group="leader"}', values: 999x2 }
    alert_rule_test:
      - { alertname: FencelockLongWait, eval_time: 0m }
      - alertname: FencelockLongWait
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: warning, fencelock_group: orders, fencelock_lock: order-1 }
            exp_annotations:
              summary: A client has waited 2m 0s for order-1.
              description: &wait "`fencelock top` shows the holder and the queue."
          - exp_labels: { severity: warning, fencelock_group: carts }
            exp_annotations: { summary: A client has waited 1m 1s for carts., description: *wait }
      - { alertname: FencelockLongWait, eval_time: 2m }

  - name: a long hold, but not a leader's
    interval: 1m
    input_series:
      - { series: 'fencelock_lock_oldest_holder_seconds{fencelock_group="default",fencelock_lock="deploy"}', values: 3600 3660 }
      - { series: 'fencelock_server_oldest_holder_seconds{fencelock_group="default"}', values: 3600 3660 }
      - { series: 'fencelock_lock_oldest_holder_seconds{fencelock_group="leader",fencelock_lock="boss"}', values: 9999x1 }
      - { series: 'fencelock_server_oldest_holder_seconds{fencelock_group="leader"}', values: 9999x1 }
    alert_rule_test:
      - { alertname: FencelockLongHold, eval_time: 0m }
      - alertname: FencelockLongHold
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: warning, fencelock_group: default, fencelock_lock: deploy }
            exp_annotations:
              summary: A client has held deploy for 1h 1m 0s.
              description: "`fencelock top` shows the holder. If it hangs, end it, and set max_hold."

  - name: a periodic job that has stopped, one that runs, and a daily one
    interval: 1m
    input_series:
      - { series: 'fencelock_job_last_success_timestamp_seconds{fencelock_lock="a"}', values: 0x20 }
      - { series: 'fencelock_job_last_success_timestamp_seconds{fencelock_lock="b"}', values: 0+60x20 }
      - { series: 'fencelock_job_last_success_timestamp_seconds{fencelock_lock="c"}', values: 0x20 }
      - { series: 'fencelock_job_period_seconds{fencelock_lock="a"}', values: 60x20 }
      - { series: 'fencelock_job_period_seconds{fencelock_lock="b"}', values: 60x20 }
      - { series: 'fencelock_job_period_seconds{fencelock_lock="c"}', values: 86400x20 }
    alert_rule_test:
      - { alertname: FencelockPeriodicJobOverdue, eval_time: 16m }
      - alertname: FencelockPeriodicJobOverdue
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, fencelock_lock: a }
            exp_annotations:
              summary: The job a has had no success for 20m 0s.
              description: "`fencelock show` has its last host, and a run that hangs. To retire the job, release NAME:every:done."

  - name: expected jobs that never run or are forgotten, but no new, retired or healthy one
    interval: 1m
    input_series:
      - { series: 'fencelock_job_expected_period_seconds{fencelock_lock="never"}', values: 60x25 stale }
      - { series: 'fencelock_job_expected_period_seconds{fencelock_lock="forgotten"}', values: 60x40 }
      - { series: 'fencelock_job_expected_period_seconds{fencelock_lock="new-daily"}', values: 86400x40 }
      - { series: 'fencelock_job_expected_period_seconds{fencelock_job="late-cron"}', values: 60x40 }
      - { series: 'fencelock_job_last_success_timestamp_seconds{fencelock_lock="forgotten",instance="a"}', values: _x5 0x14 stale }
      - { series: 'fencelock_run_first_timestamp_seconds{fencelock_job="late-cron",instance="a"}', values: _x25 1500x15 }
    alert_rule_test:
      - { alertname: FencelockJobMissing, eval_time: 16m }
      - alertname: FencelockJobMissing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, fencelock_lock: never }
            exp_annotations:
              summary: The job never has been missing for 20m 0s.
              description: &missing No success of it is known. Check its scheduler, its log, and that its exporter and server are up.
          - exp_labels: { severity: warning, fencelock_job: late-cron }
            exp_annotations: { summary: The job late-cron has been missing for 20m 0s., description: *missing }
      - { alertname: FencelockJobMissing, eval_time: 26m }
      - alertname: FencelockJobMissing
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: warning, fencelock_lock: forgotten }
            exp_annotations: { summary: The job forgotten has been missing for 20m 0s., description: *missing }

  - name: a server that evicts, one that is away, and an exporter that is away
    interval: 1m
    input_series:
      - { series: 'fencelock_server_may_evict{instance="a"}', values: 1x5 }
      - { series: 'fencelock_server_may_evict{instance="b"}', values: 0x5 }
      - { series: 'fencelock_server_up{instance="c"}', values: 1 0 1 0 0 0 }
      - { series: 'up{job="fencelock",instance="d"}', values: 0x5 }
      - { series: 'up{job="fencelock",instance="c"}', values: 1x5 }
      - { series: 'up{job="node",instance="e"}', values: 0x5 }
    alert_rule_test:
      - { alertname: FencelockServerMayEvict, eval_time: 4m }
      - alertname: FencelockServerMayEvict
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: The server of a evicts locks when its memory is full.
              description: "Clients refuse to lock there, and two drop-ins can hold one lock. `fencelock doctor` prints the remedy."
      - { alertname: FencelockServerDown, eval_time: 4m }
      - alertname: FencelockServerDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, instance: c }
            exp_annotations:
              summary: The server of c does not list its locks.
              description: The exporter's log names the cause.
      - { alertname: FencelockExporterDown, eval_time: 4m }
      - alertname: FencelockExporterDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, job: fencelock, instance: d }
            exp_annotations:
              summary: The exporter d does not answer.
              description: Long waits and holds raise no alert meanwhile.

  - name: the first loss and the first late renewal, but no closed client and no healthy renewal
    interval: 1m
    input_series:
      - { series: 'fencelock_losses_total{job="shop",fencelock_group="orders",fencelock_reason="expired"}', values: 0x2 1x15 }
      - { series: 'fencelock_losses_total{job="shop",fencelock_group="orders",fencelock_reason="closed"}', values: 0+1x18 }
      - { series: 'fencelock_renewal_margin_bucket{job="shop",fencelock_group="orders",le="0.3"}', values: 0x2 1x15 }
      - { series: 'fencelock_renewal_margin_bucket{job="shop",fencelock_group="orders",le="0.7"}', values: 0+9x18 }
      - { series: 'fencelock_renewal_margin_percent_bucket{job="spring",fencelock_group="orders",le="30.0"}', values: 0x2 1x15 }
    alert_rule_test:
      - { alertname: FencelockLeasesLost, eval_time: 2m }
      - alertname: FencelockLeasesLost
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, fencelock_group: orders, fencelock_reason: expired }
            exp_annotations:
              summary: "shop has lost leases of orders: expired."
              description: Work may have gone on without the lock. The client's log names the lock.
      - { alertname: FencelockLeasesLost, eval_time: 15m }
      - { alertname: FencelockRenewalsLate, eval_time: 2m }
      - alertname: FencelockRenewalsLate
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, fencelock_group: orders }
            exp_annotations:
              summary: shop has renewed leases of orders with 30 % of the TTL left, or less.
              description: The server, the network or the process stalls. Find the cause, or raise the TTL.
          - exp_labels: { severity: warning, job: spring, fencelock_group: orders }
            exp_annotations:
              summary: spring has renewed leases of orders with 30 % of the TTL left, or less.
              description: The server, the network or the process stalls. Find the cause, or raise the TTL.
      - { alertname: FencelockRenewalsLate, eval_time: 15m }

  - name: counters that begin above 0, but no old one that was away for some scrapes
    interval: 1m
    input_series:
      - { series: 'fencelock_losses_total{job="new",fencelock_group="orders",fencelock_reason="max_hold"}', values: _x20 1x15 }
      - { series: 'fencelock_losses_total{job="old",fencelock_group="orders",fencelock_reason="max_hold"}', values: 1x3 stale _x12 1x20 }
      - { series: 'fencelock_renewal_margin_bucket{job="new",fencelock_group="orders",le="0.3"}', values: _x20 1x15 }
    alert_rule_test:
      - alertname: FencelockLeasesLost
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, job: new, fencelock_group: orders, fencelock_reason: max_hold }
            exp_annotations:
              summary: "new has lost leases of orders: max_hold."
              description: Work may have gone on without the lock. The client's log names the lock.
      - alertname: FencelockRenewalsLate
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, job: new, fencelock_group: orders }
            exp_annotations:
              summary: new has renewed leases of orders with 30 % of the TTL left, or less.
              description: The server, the network or the process stalls. Find the cause, or raise the TTL.
      - { alertname: FencelockLeasesLost, eval_time: 31m }
      - { alertname: FencelockRenewalsLate, eval_time: 31m }

  - name: acquires that fail in old and new series, but no single one and no try
    interval: 1m
    input_series:
      - { series: 'fencelock_acquires_total{job="shop",instance="a",fencelock_group="orders",fencelock_outcome="acquire_timeout"}', values: _x10 3x10 }
      - { series: 'fencelock_acquires_total{job="shop",instance="b",fencelock_group="orders",fencelock_outcome="acquire_timeout"}', values: _x10 2x10 }
      - { series: 'fencelock_acquires_total{job="shop",fencelock_group="orders",fencelock_outcome="unavailable"}', values: 50x9 60x10 }
      - { series: 'fencelock_acquires_total{job="shop",fencelock_group="carts",fencelock_outcome="acquire_timeout"}', values: _x10 1x10 }
      - { series: 'fencelock_acquires_total{job="shop",fencelock_group="carts",fencelock_outcome="busy"}', values: 0+99x20 }
      - { series: 'fencelock_acquires_total{job="shop",fencelock_group="carts",fencelock_outcome="acquired"}', values: 0+99x20 }
    alert_rule_test:
      - { alertname: FencelockAcquiresFail, eval_time: 9m }
      - alertname: FencelockAcquiresFail
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, fencelock_group: orders, fencelock_outcome: acquire_timeout }
            exp_annotations:
              summary: "shop fails to acquire locks of orders: acquire_timeout."
              description: &fail "After acquire_timeout, `fencelock top` shows the holder. Otherwise check the server."
          - exp_labels: { severity: warning, job: shop, fencelock_group: orders, fencelock_outcome: unavailable }
            exp_annotations: { summary: "shop fails to acquire locks of orders: unavailable.", description: *fail }
      - { alertname: FencelockAcquiresFail, eval_time: 16m }

  - name: a job without a success on any host, and one that hangs
    interval: 5m
    input_series:
      - { series: 'fencelock_run_first_timestamp_seconds{fencelock_job="never"}', values: 0x320 }
      - { series: 'fencelock_run_last_success_timestamp_seconds{fencelock_job="stopped"}', values: 600x320 }
      - { series: 'fencelock_run_first_timestamp_seconds{fencelock_job="fine",instance="a"}', values: 0x320 }
      - { series: 'fencelock_run_last_success_timestamp_seconds{fencelock_job="fine",instance="a"}', values: 0x320 }
      - { series: 'fencelock_run_last_success_timestamp_seconds{fencelock_job="fine",instance="b"}', values: 0+300x320 }
      - { series: 'fencelock_run_running_since_timestamp_seconds{fencelock_job="stopped",instance="a"}', values: 0x320 }
    alert_rule_test:
      - { alertname: FencelockJobWithoutSuccess, eval_time: 25h }
      - alertname: FencelockJobWithoutSuccess
        eval_time: 26h
        exp_alerts:
          - exp_labels: { severity: warning, fencelock_job: never }
            exp_annotations:
              summary: The job never has had no success for 1d 2h 0m 0s.
              description: &job fencelock_run_last_outcome shows how its last run has ended on each host.
          - exp_labels: { severity: warning, fencelock_job: stopped }
            exp_annotations: { summary: The job stopped has had no success for 1d 1h 50m 0s., description: *job }
      - { alertname: FencelockJobHangs, eval_time: 6h }
      - alertname: FencelockJobHangs
        eval_time: 7h
        exp_alerts:
          - exp_labels: { severity: warning, fencelock_job: stopped, instance: a }
            exp_annotations:
              summary: The job stopped has run on a for 7h 0m 0s.
              description: The command hangs, or `fencelock run` was killed. --max-hold limits a command's time.
