# Alerting rules for Patina. They need recording-rules.yml and the job names in prometheus.yml.
# Each runbook_url is a path in Patina's source tree. Prefix it with the URL of your copy.
groups:
  - name: patina-hosts
    rules:
      - alert: PatinaDown
        expr: up{job="patina"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not respond to scrapes."
          runbook_url: docs/operations/runbook.md#patinadown

      - alert: PatinaNotReady
        expr: patina_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready, so load balancers send it no traffic."
          runbook_url: docs/operations/runbook.md#patinanotready

      - alert: PatinaThreadSaturated
        expr: avg_over_time(patina_loop_utilisation_ratio[5m]) > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.loop }} thread on {{ $labels.instance }} is more than 90% busy."
          runbook_url: docs/operations/runbook.md#patinathreadsaturated

      - alert: PatinaAlertRaised
        expr: increase(patina_alerts_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Patina raised the alert {{ $labels.kind }} on {{ $labels.instance }}."
          runbook_url: docs/operations/runbook.md#patinaalertraised

      - alert: PatinaWebhookFailing
        expr: sum without (outcome) (increase(patina_alert_posts_total{outcome=~"failed|dropped"}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} could not deliver an alert to its webhook."
          runbook_url: docs/operations/runbook.md#patinawebhookfailing

      - alert: PatinaDnsDown
        # The metric is also 0 on hosts without a DNS server, so only hosts that had one are considered.
        expr: patina_dns_up == 0 and max_over_time(patina_dns_up[1d]) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The DNS server on {{ $labels.instance }} has stopped."
          runbook_url: docs/operations/runbook.md#patinadnsdown

      - alert: PatinaSourceProblems
        expr: patina_source_problems > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.source }} source on {{ $labels.instance }} cannot publish some objects."
          runbook_url: docs/operations/runbook.md#patinasourceproblems

      - alert: PatinaCertificateExpiring
        # The metrics are 0 on a host that has no such certificate. Where a host exports a renewal
        # deadline, which suits six-day certificates, it replaces the fixed week.
        expr: |
          (
            label_replace(
              {__name__=~"patina_(api|tls)_certificate_renew_by_seconds"},
              "certificate", "$1", "__name__", "patina_(.+)_certificate_renew_by_seconds"
            ) > 0
            or
            (
              label_replace(
                {__name__=~"patina_(gossip|global_gossip|api|tls)_certificate_expiry_seconds"},
                "certificate", "$1", "__name__", "patina_(.+)_certificate_expiry_seconds"
              ) > 0
            ) - 7 * 86400
          ) < time()
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "The {{ $labels.certificate }} certificate on {{ $labels.instance }} expires within a week."
          runbook_url: docs/operations/runbook.md#patinacertificateexpiring

      - alert: PatinaStoredCertificatesExpiring
        # All edges have the same certificates, so this is one alert for the platform.
        expr: max by (job, validity) (patina_stored_certificates{validity=~"expiring|expired"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The stored certificates of {{ $value }} hostnames are {{ $labels.validity }}."
          runbook_url: docs/operations/runbook.md#patinastoredcertificatesexpiring

      - alert: PatinaAcmeOrdersFailing
        expr: sum by (job) ({__name__=~"patina_(global_)?acme_failing_hostnames", cause="platform"}) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Certificate orders keep failing because of the CA, the account or the platform."
          runbook_url: docs/operations/runbook.md#patinaacmeordersfailing

      - alert: PatinaAcmeHostnamesFailing
        expr: sum by (job, cause) ({__name__=~"patina_(global_)?acme_failing_hostnames", cause!="platform"}) > 0
        for: 6h
        labels: { severity: info }
        annotations:
          summary: "Some customers' hostnames get no certificate, with the cause {{ $labels.cause }}."
          runbook_url: docs/operations/runbook.md#patinaacmehostnamesfailing

  - name: patina-traffic
    rules:
      - alert: PatinaHighErrorRate
        # An edge that does not export patina_responding_apps cannot attribute its errors, so all of them count.
        expr: |
          instance:patina_http_requests_5xx:ratio_rate5m > 0.05
          and instance:patina_http_requests:rate5m > 1
          unless instance:patina_platform_faults:evidence == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "More than 5% of the responses of {{ $labels.instance }} have a 5xx status."
          runbook_url: docs/operations/runbook.md#patinahigherrorrate

      - alert: PatinaConnectionsRefused
        expr: rate(patina_http_connections_refused_total{limit="all"}[5m]) > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is at its connection limit and rejects new clients."
          runbook_url: docs/operations/runbook.md#patinaconnectionsrefused

      - alert: PatinaAppErrors
        expr: |
          app:patina_app_requests_5xx:ratio_rate5m{app!="other"} > 0.1
          and app:patina_app_requests:rate5m > 0.5
        for: 10m
        labels: { severity: info }
        annotations:
          summary: "More than 10% of the responses of the app {{ $labels.app }} have a 5xx status."
          runbook_url: docs/operations/runbook.md#patinaapperrors

      - alert: PatinaAppLatency
        # The usual latency is the app's median of the last six hours, so a lasting change ends the alert.
        expr: |
          app:patina_app_request_duration_seconds:p50_rate5m{app!="other"} > 0.05
            > 5 * quantile_over_time(0.5, app:patina_app_request_duration_seconds:p50_rate5m[6h] offset 15m)
          and sum by (app) (rate(patina_app_request_duration_seconds_bucket{le="+Inf"}[5m])) > 0.5
        for: 10m
        labels: { severity: info }
        annotations:
          summary: "The app {{ $labels.app }} responds more than five times more slowly than usual."
          runbook_url: docs/operations/runbook.md#patinaapplatency

      - alert: PatinaAppMetricsDown
        expr: up{job="patina-apps"} == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus cannot scrape the per-app metrics of {{ $labels.instance }}."
          runbook_url: docs/operations/runbook.md#patinaappmetricsdown

  - name: patina-replication
    rules:
      - alert: PatinaReplicaDown
        # A running replica counts itself as a member.
        expr: patina_swim_members == 0 or patina_global_replica_up == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "A replica on {{ $labels.instance }} is not running, so its routes cannot change."
          runbook_url: docs/operations/runbook.md#patinareplicadown

      - alert: PatinaStoreNotWritable
        # patina_store_writable is also 0 until the replica has started, as during an upgrade.
        expr: patina_store_writable == 0 and patina_swim_members > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot write to its database."
          runbook_url: docs/operations/runbook.md#patinastorenotwritable

      - alert: PatinaDiskFault
        expr: patina_disk_fault == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A disk of {{ $labels.instance }} is {{ $labels.kind }}."
          runbook_url: docs/operations/runbook.md#patinadiskfault

      - alert: PatinaRoutingStale
        expr: patina_readiness_stale == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} may be routing with outdated data."
          runbook_url: docs/operations/runbook.md#patinaroutingstale

      - alert: PatinaMembersLost
        expr: 0 < patina_swim_members <= max_over_time(patina_swim_members[1h]) / 2
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has lost contact with at least half of its cluster."
          runbook_url: docs/operations/runbook.md#patinamemberslost

      - alert: PatinaReplicationBehind
        expr: patina_sync_needs_versions > 100
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is missing more than 100 transactions."
          runbook_url: docs/operations/runbook.md#patinareplicationbehind

      - alert: PatinaWriteStorm
        expr: patina_brake_origins > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is throttling a host that writes too fast."
          runbook_url: docs/operations/runbook.md#patinawritestorm

      - alert: PatinaChangeQuarantined
        expr: patina_quarantine_holds > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has quarantined a change that stalled it."
          runbook_url: docs/operations/runbook.md#patinachangequarantined

      - alert: PatinaRowsRemoved
        # The timestamp is 0 after patina collect removed --clear.
        expr: time() - (patina_collection_removed_timestamp_seconds > 0) < 86400
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A repair or an audit has removed rows on {{ $labels.instance }}."
          runbook_url: docs/operations/runbook.md#patinarowsremoved

      - alert: PatinaRowsUnresolved
        expr: patina_collection_unresolved_rows > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has rows that differ from a peer's."
          runbook_url: docs/operations/runbook.md#patinarowsunresolved

      - alert: PatinaCheckpointsStale
        # The interval is 0 on a host that takes no checkpoints. Until a host has found or taken a
        # checkpoint, the time since its start is used as the age.
        expr: |
          time() - (patina_checkpoint_newest_timestamp_seconds > 0 or patina_process_start_time_seconds)
            > 3 * (patina_checkpoint_interval_seconds > 0)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has not seen a new checkpoint for three intervals."
          runbook_url: docs/operations/runbook.md#patinacheckpointsstale
