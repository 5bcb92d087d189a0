# Alerts for fencelock. Add this file to `rule_files` of Prometheus, and adapt the limits.
# A rule whose metrics are missing stays silent, so name the jobs that must exist: see the last group.
groups:
  # These need `fencelock exporter`. The group "leader" is for locks that are held for good.
  - name: fencelock-server
    rules:
      - alert: FencelockLongWait
        # With --top 0 no lock has a name, and the group stands in.
        expr: |
          fencelock_lock_longest_wait_seconds{fencelock_group!="leader"} > 60
          or ignoring (fencelock_lock)
          fencelock_server_longest_wait_seconds{fencelock_group!="leader"} > 60
        labels: { severity: warning }
        annotations:
          summary: "A client has waited {{ $value | humanizeDuration }} for {{ or $labels.fencelock_lock $labels.fencelock_group }}."
          description: "`fencelock top` shows the holder and the queue."

      - alert: FencelockLongHold
        expr: |
          fencelock_lock_oldest_holder_seconds{fencelock_group!="leader"} > 3600
          or ignoring (fencelock_lock)
          fencelock_server_oldest_holder_seconds{fencelock_group!="leader"} > 3600
        labels: { severity: warning }
        annotations:
          summary: "A client has held {{ or $labels.fencelock_lock $labels.fencelock_group }} for {{ $value | humanizeDuration }}."
          description: "`fencelock top` shows the holder. If it hangs, end it, and set max_hold."

      - alert: FencelockPeriodicJobOverdue
        # Raise the ten minutes for a job that may take longer than that and its period.
        expr: |
          time() - fencelock_job_last_success_timestamp_seconds
            > 1.5 * fencelock_job_period_seconds + 600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The job {{ $labels.fencelock_lock }} has had no success for {{ $value | humanizeDuration }}."
          description: "`fencelock show` has its last host, and a run that hangs. To retire the job, release NAME:every:done."

      - alert: FencelockServerMayEvict
        expr: fencelock_server_may_evict == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The server of {{ $labels.instance }} evicts locks when its memory is full."
          description: "Clients refuse to lock there, and two drop-ins can hold one lock. `fencelock doctor` prints the remedy."

      - alert: FencelockServerDown
        expr: fencelock_server_up == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The server of {{ $labels.instance }} does not list its locks."
          description: "The exporter's log names the cause."

      - alert: FencelockExporterDown
        expr: up{job=~".*fencelock.*"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The exporter {{ $labels.instance }} does not answer."
          description: "Long waits and holds raise no alert meanwhile."

  # These need the metrics of the clients. A counter may be above 0 at its first scrape, which
  # `increase` misses. So a series that is new in the window counts with its whole value.
  - name: fencelock-clients
    rules:
      - alert: FencelockAcquiresFail
        # A time limit from outside, such as asyncio.timeout, counts as "cancelled". If your services
        # use such limits, take that word out of all three lines.
        expr: |
          sum by (job, fencelock_group, fencelock_outcome) (
            max_over_time(fencelock_acquires_total{fencelock_outcome!~"acquired|busy|closed|cancelled"}[5m])
            unless max_over_time(fencelock_acquires_total{fencelock_outcome!~"acquired|busy|closed|cancelled"}[1h] offset 5m)
            or increase(fencelock_acquires_total{fencelock_outcome!~"acquired|busy|closed|cancelled"}[5m])
          ) >= 5
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} fails to acquire locks of {{ $labels.fencelock_group }}: {{ $labels.fencelock_outcome }}."
          description: "After acquire_timeout, `fencelock top` shows the holder. Otherwise check the server."

      - alert: FencelockLeasesLost
        # A service that stops closes its client on purpose.
        expr: |
          sum by (job, fencelock_group, fencelock_reason) (
            max_over_time(fencelock_losses_total{fencelock_reason!="closed"}[10m])
            unless max_over_time(fencelock_losses_total[1h] offset 10m)
            or increase(fencelock_losses_total{fencelock_reason!="closed"}[10m])
          ) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has lost leases of {{ $labels.fencelock_group }}: {{ $labels.fencelock_reason }}."
          description: "Work may have gone on without the lock. The client's log names the lock."

      - alert: FencelockRenewalsLate
        # A healthy renewal is answered with 0.65 of the TTL left. Micrometer reports percent.
        expr: |
          sum by (job, fencelock_group) (
            max_over_time({__name__=~"fencelock_renewal_margin(_percent)?_bucket", le=~"0.3|30(.0)?"}[10m])
            unless max_over_time({__name__=~"fencelock_renewal_margin(_percent)?_bucket", le=~"0.3|30(.0)?"}[1h] offset 10m)
            or increase({__name__=~"fencelock_renewal_margin(_percent)?_bucket", le=~"0.3|30(.0)?"}[10m])
          ) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has renewed leases of {{ $labels.fencelock_group }} with 30 % of the TTL left, or less."
          description: "The server, the network or the process stalls. Find the cause, or raise the TTL."

  # These need `fencelock run --metrics`.
  - name: fencelock-jobs
    rules:
      - alert: FencelockJobWithoutSuccess
        # A success on any host counts. A job that has had none counts from its first run.
        expr: |
          time() - (
            max by (fencelock_job) (fencelock_run_last_success_timestamp_seconds)
            or min by (fencelock_job) (fencelock_run_first_timestamp_seconds)
          ) > 25 * 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The job {{ $labels.fencelock_job }} has had no success for {{ $value | humanizeDuration }}."
          description: "fencelock_run_last_outcome shows how its last run has ended on each host."

      - alert: FencelockJobHangs
        expr: time() - fencelock_run_running_since_timestamp_seconds > 6 * 3600
        labels: { severity: warning }
        annotations:
          summary: "The job {{ $labels.fencelock_job }} has run on {{ $labels.instance }} for {{ $value | humanizeDuration }}."
          description: "The command hangs, or `fencelock run` was killed. --max-hold limits a command's time."

  # Name each job that must exist by a rule with its period in seconds, here or in a file of your own.
  # For a job of `fencelock run --metrics backup.prom`, the label is `fencelock_job: backup`.
  - name: fencelock-expected-jobs
    rules:
      # - record: fencelock_job_expected_period_seconds
      #   labels: { fencelock_lock: cleanup }
      #   expr: vector(60)

      - record: fencelock_job_missing_since_timestamp_seconds
        # This rule keeps its own last value, as `for` can't differ from job to job.
        expr: |
          (
            fencelock_job_missing_since_timestamp_seconds and fencelock_job_expected_period_seconds
            or 0 * fencelock_job_expected_period_seconds + time()
          )
          unless on (fencelock_lock) fencelock_job_last_success_timestamp_seconds
          unless on (fencelock_job) fencelock_run_first_timestamp_seconds

      - alert: FencelockJobMissing
        # The delay lets a new job finish its first run. It restarts if Prometheus is down for more than
        # five minutes. With several lock servers, the job must be missing on all of them.
        expr: |
          time() - fencelock_job_missing_since_timestamp_seconds
            > 1.5 * fencelock_job_expected_period_seconds + 600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The job {{ or $labels.fencelock_lock $labels.fencelock_job }} has been missing for {{ $value | humanizeDuration }}."
          description: "No success of it is known. Check its scheduler, its log, and that its exporter and server are up."
