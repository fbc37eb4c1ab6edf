# Run with: promtool test rules alerting-rules.test.yml
# Each alert has a case in which it fires, and a similar case in which it must not.
rule_files: [recording-rules.yml, alerting-rules.yml]
group_eval_order: [patina-recording, patina-hosts, patina-traffic, patina-replication]
tests:
  - name: PatinaDown fires
    interval: 1m
    input_series:
      - series: up{instance="edge-1:9090",job="patina"}
        values: 1x4 0x20
    alert_rule_test:
      - alertname: PatinaDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, instance: "edge-1:9090", job: "patina" }
            exp_annotations:
              summary: "edge-1:9090 does not respond to scrapes."
              runbook_url: docs/operations/runbook.md#patinadown
  - name: PatinaDown does not fire
    interval: 1m
    input_series:
      - series: up{instance="edge-1:9090",job="patina"}
        values: 1x4 0 1x20
    alert_rule_test:
      - { alertname: PatinaDown, eval_time: 5m }
      - { alertname: PatinaDown, eval_time: 7m }
      - { alertname: PatinaDown, eval_time: 20m }

  - name: PatinaNotReady fires
    interval: 1m
    input_series:
      - series: patina_ready{instance="edge-1:9090",job="patina"}
        values: 1x4 0x20
    alert_rule_test:
      - alertname: PatinaNotReady
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "edge-1:9090", job: "patina" }
            exp_annotations:
              summary: "edge-1:9090 is not ready, so load balancers send it no traffic."
              runbook_url: docs/operations/runbook.md#patinanotready
  - name: PatinaNotReady does not fire
    interval: 1m
    input_series:
      - series: patina_ready{instance="edge-1:9090",job="patina"}
        values: 1x4 0x2 1x20
    alert_rule_test:
      - { alertname: PatinaNotReady, eval_time: 5m }
      - { alertname: PatinaNotReady, eval_time: 7m }
      - { alertname: PatinaNotReady, eval_time: 20m }

  - name: PatinaThreadSaturated fires
    interval: 1m
    input_series:
      - series: patina_loop_utilisation_ratio{instance="edge-1:9090",job="patina",loop="main"}
        values: 0.95x25
    alert_rule_test:
      - alertname: PatinaThreadSaturated
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "edge-1:9090", job: "patina", loop: "main" }
            exp_annotations:
              summary: "The main thread on edge-1:9090 is more than 90% busy."
              runbook_url: docs/operations/runbook.md#patinathreadsaturated
  - name: PatinaThreadSaturated does not fire
    interval: 1m
    input_series:
      - series: patina_loop_utilisation_ratio{instance="edge-1:9090",job="patina",loop="main"}
        values: 0.2x4 1x2 0.2x20
    alert_rule_test:
      - { alertname: PatinaThreadSaturated, eval_time: 5m }
      - { alertname: PatinaThreadSaturated, eval_time: 7m }
      - { alertname: PatinaThreadSaturated, eval_time: 20m }

  - name: PatinaAlertRaised fires
    interval: 1m
    input_series:
      - series: patina_alerts_total{instance="edge-1:9090",job="patina",kind="loop-stalled"}
        values: 0x14 1x10
    alert_rule_test:
      - alertname: PatinaAlertRaised
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              { severity: warning, instance: "edge-1:9090", job: "patina", kind: "loop-stalled" }
            exp_annotations:
              summary: "Patina raised the alert loop-stalled on edge-1:9090."
              runbook_url: docs/operations/runbook.md#patinaalertraised
  - name: PatinaAlertRaised does not fire
    interval: 1m
    input_series:
      - series: patina_alerts_total{instance="edge-1:9090",job="patina",kind="loop-stalled"}
        values: 3x25
    alert_rule_test:
      - { alertname: PatinaAlertRaised, eval_time: 5m }
      - { alertname: PatinaAlertRaised, eval_time: 7m }
      - { alertname: PatinaAlertRaised, eval_time: 20m }

  - name: PatinaWebhookFailing fires
    interval: 1m
    input_series:
      - series: patina_alert_posts_total{instance="edge-1:9090",job="patina",outcome="failed"}
        values: 0x14 1x10
    alert_rule_test:
      - alertname: PatinaWebhookFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "edge-1:9090", job: "patina" }
            exp_annotations:
              summary: "edge-1:9090 could not deliver an alert to its webhook."
              runbook_url: docs/operations/runbook.md#patinawebhookfailing
  - name: PatinaWebhookFailing does not fire
    interval: 1m
    input_series:
      - series: patina_alert_posts_total{instance="edge-1:9090",job="patina",outcome="delivered"}
        values: 0+1x25
      - series: patina_alert_posts_total{instance="edge-1:9090",job="patina",outcome="failed"}
        values: 0x25
    alert_rule_test:
      - { alertname: PatinaWebhookFailing, eval_time: 5m }
      - { alertname: PatinaWebhookFailing, eval_time: 7m }
      - { alertname: PatinaWebhookFailing, eval_time: 20m }

  - name: PatinaDnsDown fires
    interval: 1m
    input_series:
      - series: patina_dns_up{instance="edge-1:9090",job="patina"}
        values: 1x4 0x20
    alert_rule_test:
      - alertname: PatinaDnsDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, instance: "edge-1:9090", job: "patina" }
            exp_annotations:
              summary: "The DNS server on edge-1:9090 has stopped."
              runbook_url: docs/operations/runbook.md#patinadnsdown
  - name: PatinaDnsDown does not fire
    interval: 1m
    input_series:
      - series: patina_dns_up{instance="edge-1:9090",job="patina"}
        values: 0x25
    alert_rule_test:
      - { alertname: PatinaDnsDown, eval_time: 5m }
      - { alertname: PatinaDnsDown, eval_time: 7m }
      - { alertname: PatinaDnsDown, eval_time: 20m }

  - name: PatinaSourceProblems fires
    interval: 1m
    input_series:
      - series: patina_source_problems{instance="edge-1:9090",job="patina",source="files"}
        values: 1x25
    alert_rule_test:
      - alertname: PatinaSourceProblems
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              { severity: warning, instance: "edge-1:9090", job: "patina", source: "files" }
            exp_annotations:
              summary: "The files source on edge-1:9090 cannot publish some objects."
              runbook_url: docs/operations/runbook.md#patinasourceproblems
  - name: PatinaSourceProblems does not fire
    interval: 1m
    input_series:
      - series: patina_source_problems{instance="edge-1:9090",job="patina",source="files"}
        values: 1x4 0x20
    alert_rule_test:
      - { alertname: PatinaSourceProblems, eval_time: 5m }
      - { alertname: PatinaSourceProblems, eval_time: 7m }
      - { alertname: PatinaSourceProblems, eval_time: 20m }

  - name: PatinaCertificateExpiring fires
    interval: 1m
    input_series:
      - series: patina_gossip_certificate_expiry_seconds{instance="edge-1:9090",job="patina"}
        values: 86400x25
      - series: patina_api_certificate_expiry_seconds{instance="edge-1:9090",job="patina"}
        values: 0x25
    alert_rule_test:
      - alertname: PatinaCertificateExpiring
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              { severity: critical, instance: "edge-1:9090", job: "patina", certificate: "gossip" }
            exp_annotations:
              summary: "The gossip certificate on edge-1:9090 expires within a week."
              runbook_url: docs/operations/runbook.md#patinacertificateexpiring
  - name: PatinaCertificateExpiring does not fire
    interval: 1m
    input_series:
      - series: patina_gossip_certificate_expiry_seconds{instance="edge-1:9090",job="patina"}
        values: 8640000x25
      - series: patina_tls_certificate_expiry_seconds{instance="edge-1:9090",job="patina"}
        values: 0x25
    alert_rule_test:
      - { alertname: PatinaCertificateExpiring, eval_time: 5m }
      - { alertname: PatinaCertificateExpiring, eval_time: 7m }
      - { alertname: PatinaCertificateExpiring, eval_time: 20m }
  - name: PatinaCertificateExpiring does not fire for a new six-day certificate
    interval: 1m
    input_series:
      - series: patina_tls_certificate_expiry_seconds{instance="edge-1:9090",job="patina"}
        values: 518400x25
      - series: patina_tls_certificate_renew_by_seconds{instance="edge-1:9090",job="patina"}
        values: 432000x25
      - series: patina_api_certificate_expiry_seconds{instance="edge-1:9090",job="patina"}
        values: 518400x25
      - series: patina_api_certificate_renew_by_seconds{instance="edge-1:9090",job="patina"}
        values: 432000x25
    alert_rule_test:
      - { alertname: PatinaCertificateExpiring, eval_time: 20m }
  - name: PatinaCertificateExpiring fires on the last day of a six-day certificate
    interval: 1m
    input_series:
      - series: patina_tls_certificate_expiry_seconds{instance="edge-1:9090",job="patina"}
        values: 86460x25
      - series: patina_tls_certificate_renew_by_seconds{instance="edge-1:9090",job="patina"}
        values: 60x25
      - series: patina_api_certificate_renew_by_seconds{instance="edge-1:9090",job="patina"}
        values: 0x25
    alert_rule_test:
      - alertname: PatinaCertificateExpiring
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              { severity: critical, instance: "edge-1:9090", job: "patina", certificate: "tls" }
            exp_annotations:
              summary: "The tls certificate on edge-1:9090 expires within a week."
              runbook_url: docs/operations/runbook.md#patinacertificateexpiring

  - name: PatinaStoredCertificatesExpiring fires
    interval: 1m
    input_series:
      - series: patina_stored_certificates{validity="expiring",instance="edge-1:9090",job="patina"}
        values: 2x25
      - series: patina_stored_certificates{validity="expiring",instance="edge-2:9090",job="patina"}
        values: 2x25
    alert_rule_test:
      - alertname: PatinaStoredCertificatesExpiring
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, job: "patina", validity: "expiring" }
            exp_annotations:
              summary: "The stored certificates of 2 hostnames are expiring."
              runbook_url: docs/operations/runbook.md#patinastoredcertificatesexpiring
  - name: PatinaStoredCertificatesExpiring does not fire
    interval: 1m
    input_series:
      - series: patina_stored_certificates{validity="valid",instance="edge-1:9090",job="patina"}
        values: 9x25
      - series: patina_stored_certificates{validity="expiring",instance="edge-1:9090",job="patina"}
        values: 1x10 0x15
    alert_rule_test:
      - { alertname: PatinaStoredCertificatesExpiring, eval_time: 20m }

  - name: PatinaAcmeOrdersFailing fires
    interval: 1m
    input_series:
      - series: patina_acme_failing_hostnames{cause="platform",instance="edge-1:9090",job="patina"}
        values: 0x70
      - series: patina_global_acme_failing_hostnames{cause="platform",instance="edge-1:9090",job="patina"}
        values: 3x70
    alert_rule_test:
      - alertname: PatinaAcmeOrdersFailing
        eval_time: 65m
        exp_alerts:
          - exp_labels: { severity: warning, job: "patina" }
            exp_annotations:
              summary: "Certificate orders keep failing because of the CA, the account or the platform."
              runbook_url: docs/operations/runbook.md#patinaacmeordersfailing
  - name: PatinaAcmeOrdersFailing does not fire
    interval: 1m
    input_series:
      - series: patina_acme_failing_hostnames{cause="platform",instance="edge-1:9090",job="patina"}
        values: 3x45 0x25
      - series: patina_acme_failing_hostnames{cause="hostname",instance="edge-1:9090",job="patina"}
        values: 3x70
    alert_rule_test:
      - { alertname: PatinaAcmeOrdersFailing, eval_time: 65m }

  - name: PatinaAcmeHostnamesFailing fires
    interval: 1m
    input_series:
      - series: patina_acme_failing_hostnames{cause="hostname",instance="edge-1:9090",job="patina"}
        values: 1x370
      - series: patina_global_acme_failing_hostnames{cause="hostname",instance="edge-1:9090",job="patina"}
        values: 0x370
    alert_rule_test:
      - alertname: PatinaAcmeHostnamesFailing
        eval_time: 365m
        exp_alerts:
          - exp_labels: { severity: info, job: "patina", cause: "hostname" }
            exp_annotations:
              summary: "Some customers' hostnames get no certificate, with the cause hostname."
              runbook_url: docs/operations/runbook.md#patinaacmehostnamesfailing
  - name: PatinaAcmeHostnamesFailing does not fire
    interval: 1m
    input_series:
      - series: patina_acme_failing_hostnames{cause="app_limit",instance="edge-1:9090",job="patina"}
        values: 200x300 0x70
      - series: patina_acme_failing_hostnames{cause="platform",instance="edge-1:9090",job="patina"}
        values: 1x370
    alert_rule_test:
      - { alertname: PatinaAcmeHostnamesFailing, eval_time: 365m }

  - name: PatinaHighErrorRate fires
    interval: 1m
    input_series:
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="2xx"}
        values: 0+540x25
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="5xx"}
        values: 0+60x25
    alert_rule_test:
      - alertname: PatinaHighErrorRate
        eval_time: 20m
        exp_alerts: &high-error-rate
          - exp_labels: { severity: critical, instance: "edge-1:9090", job: "patina" }
            exp_annotations:
              summary: "More than 5% of the responses of edge-1:9090 have a 5xx status."
              runbook_url: docs/operations/runbook.md#patinahigherrorrate
  - name: PatinaHighErrorRate does not fire
    interval: 1m
    input_series:
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="2xx"}
        values: 0+1x25
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="5xx"}
        values: 0+1x25
    alert_rule_test:
      - { alertname: PatinaHighErrorRate, eval_time: 5m }
      - { alertname: PatinaHighErrorRate, eval_time: 7m }
      - { alertname: PatinaHighErrorRate, eval_time: 20m }
  - name: PatinaHighErrorRate does not fire for a dead app that has most of the traffic
    interval: 1m
    input_series:
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="2xx"}
        values: 0+100x25
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="5xx"}
        values: 0+900x25
      - series: patina_responding_apps{instance="edge-1:9090",job="patina"}
        values: 1x25
      - series: patina_conditions{instance="edge-1:9090",job="patina",code="app-failing"}
        values: 1x25
      - series: patina_conditions{instance="edge-1:9090",job="patina",code="host-down"}
        values: 0x25
      - series: patina_http_errors_total{instance="edge-1:9090",job="patina",code="UPSTREAM_CONNECT"}
        values: 0+900x25
    alert_rule_test:
      - { alertname: PatinaHighErrorRate, eval_time: 20m }
  - name: PatinaHighErrorRate does not fire for a few dead apps among many
    interval: 1m
    input_series:
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="2xx"}
        values: 0+100x25
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="5xx"}
        values: 0+900x25
      - series: patina_responding_apps{instance="edge-1:9090",job="patina"}
        values: 100x5 2x20
      - series: patina_conditions{instance="edge-1:9090",job="patina",code="app-failing"}
        values: 10x25
    alert_rule_test:
      - { alertname: PatinaHighErrorRate, eval_time: 20m }
  - name: PatinaHighErrorRate does not fire for a visitor's invalid requests
    interval: 1m
    input_series:
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="2xx"}
        values: 0+100x25
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="5xx"}
        values: 0+900x25
      - series: patina_responding_apps{instance="edge-1:9090",job="patina"}
        values: 0x25
      - series: patina_conditions{instance="edge-1:9090",job="patina",code="app-failing"}
        values: 0x25
      - series: patina_http_errors_total{instance="edge-1:9090",job="patina",code="REQUEST_VERSION"}
        values: 0+900x25
    alert_rule_test:
      - { alertname: PatinaHighErrorRate, eval_time: 20m }
  - name: PatinaHighErrorRate fires if most apps fail
    interval: 1m
    input_series:
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="2xx"}
        values: 0+100x25
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="5xx"}
        values: 0+900x25
      - series: patina_responding_apps{instance="edge-1:9090",job="patina"}
        values: 100x5 2x20
      - series: patina_conditions{instance="edge-1:9090",job="patina",code="app-failing"}
        values: 0x5 70x20
    alert_rule_test:
      - { alertname: PatinaHighErrorRate, eval_time: 20m, exp_alerts: *high-error-rate }
  - name: PatinaHighErrorRate fires if no app has responded since the edge started
    interval: 1m
    input_series:
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="2xx"}
        values: 0+100x25
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="5xx"}
        values: 0+900x25
      - series: patina_responding_apps{instance="edge-1:9090",job="patina"}
        values: 0x25
      - series: patina_conditions{instance="edge-1:9090",job="patina",code="app-failing"}
        values: 3x25
    alert_rule_test:
      - { alertname: PatinaHighErrorRate, eval_time: 20m, exp_alerts: *high-error-rate }
  - name: PatinaHighErrorRate fires if a host is down
    interval: 1m
    input_series:
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="2xx"}
        values: 0+100x25
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="5xx"}
        values: 0+900x25
      - series: patina_responding_apps{instance="edge-1:9090",job="patina"}
        values: 100x25
      - series: patina_conditions{instance="edge-1:9090",job="patina",code="app-failing"}
        values: 1x25
      - series: patina_conditions{instance="edge-1:9090",job="patina",code="host-down"}
        values: 1x25
    alert_rule_test:
      - { alertname: PatinaHighErrorRate, eval_time: 20m, exp_alerts: *high-error-rate }
  - name: PatinaHighErrorRate fires if the edge has no routing table
    interval: 1m
    input_series:
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="2xx"}
        values: 0+100x25
      - series: patina_http_requests_total{instance="edge-1:9090",job="patina",code_class="5xx"}
        values: 0+900x25
      - series: patina_responding_apps{instance="edge-1:9090",job="patina"}
        values: 0x25
      - series: patina_conditions{instance="edge-1:9090",job="patina",code="app-failing"}
        values: 0x25
      - series: patina_http_errors_total{instance="edge-1:9090",job="patina",code="ROUTE_NOT_READY"}
        values: 0+900x25
    alert_rule_test:
      - { alertname: PatinaHighErrorRate, eval_time: 20m, exp_alerts: *high-error-rate }

  - name: PatinaConnectionsRefused fires
    interval: 1m
    input_series:
      - series: patina_http_connections_refused_total{instance="edge-1:9090",job="patina",limit="all"}
        values: 0+5x25
    alert_rule_test:
      - alertname: PatinaConnectionsRefused
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, instance: "edge-1:9090", job: "patina", limit: "all" }
            exp_annotations:
              summary: "edge-1:9090 is at its connection limit and rejects new clients."
              runbook_url: docs/operations/runbook.md#patinaconnectionsrefused
  - name: PatinaConnectionsRefused does not fire
    interval: 1m
    input_series:
      - series: patina_http_connections_refused_total{instance="edge-1:9090",job="patina",limit="client"}
        values: 0+5x25
    alert_rule_test:
      - { alertname: PatinaConnectionsRefused, eval_time: 5m }
      - { alertname: PatinaConnectionsRefused, eval_time: 7m }
      - { alertname: PatinaConnectionsRefused, eval_time: 20m }

  - name: PatinaAppErrors fires
    interval: 1m
    input_series:
      - series: patina_app_requests_total{instance="edge-1:8081",app="shop",status_class="2xx"}
        values: 0+60x25
      - series: patina_app_requests_total{instance="edge-2:8081",app="shop",status_class="5xx"}
        values: 0+60x25
    alert_rule_test:
      - alertname: PatinaAppErrors
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: info, app: "shop" }
            exp_annotations:
              summary: "More than 10% of the responses of the app shop have a 5xx status."
              runbook_url: docs/operations/runbook.md#patinaapperrors
  - name: PatinaAppErrors does not fire
    interval: 1m
    input_series:
      - series: patina_app_requests_total{instance="edge-1:8081",app="shop",status_class="2xx"}
        values: 0+600x25
      - series: patina_app_requests_total{instance="edge-1:8081",app="shop",status_class="5xx"}
        values: 0+6x25
    alert_rule_test:
      - { alertname: PatinaAppErrors, eval_time: 5m }
      - { alertname: PatinaAppErrors, eval_time: 7m }
      - { alertname: PatinaAppErrors, eval_time: 20m }

  - name: PatinaAppLatency fires for an app that has slowed down from 20 to 200 ms, until that is usual
    interval: 1m
    input_series:
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="shop",le="0.01"}
        values: 0x400
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="shop",le="0.025"}
        values: 0+60x60 3600x340
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="shop",le="0.1"}
        values: 0+60x60 3600x340
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="shop",le="0.25"}
        values: 0+60x400
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="shop",le="+Inf"}
        values: 0+60x400
    alert_rule_test:
      - { alertname: PatinaAppLatency, eval_time: 65m }
      - alertname: PatinaAppLatency
        eval_time: 80m
        exp_alerts:
          - exp_labels: { severity: info, app: "shop" }
            exp_annotations:
              summary: "The app shop responds more than five times more slowly than usual."
              runbook_url: docs/operations/runbook.md#patinaapplatency
      - { alertname: PatinaAppLatency, eval_time: 150m }
  - name: PatinaAppLatency does not fire for an app that is always slow, has few requests, or has some long ones
    interval: 1m
    input_series:
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="always",le="0.01"}
        values: 0x400
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="always",le="0.025"}
        values: 0x400
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="always",le="0.1"}
        values: 0x400
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="always",le="0.25"}
        values: 0+60x400
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="always",le="+Inf"}
        values: 0+60x400
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="rare",le="0.01"}
        values: 0x400
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="rare",le="0.025"}
        values: 0+5x60 300x340
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="rare",le="0.1"}
        values: 0+5x60 300x340
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="rare",le="0.25"}
        values: 0+5x400
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="rare",le="+Inf"}
        values: 0+5x400
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="polls",le="0.01"}
        values: 0x400
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="polls",le="0.025"}
        values: 0+60x400
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="polls",le="0.1"}
        values: 0+60x400
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="polls",le="0.25"}
        values: 0+60x60 3700+100x340
      - series: patina_app_request_duration_seconds_bucket{instance="edge-1:8081",app="polls",le="+Inf"}
        values: 0+60x60 3700+100x340
    alert_rule_test:
      - { alertname: PatinaAppLatency, eval_time: 80m }

  - name: PatinaAppMetricsDown fires
    interval: 1m
    input_series:
      - series: up{instance="edge-1:9090",job="patina-apps"}
        values: 0x25
    alert_rule_test:
      - alertname: PatinaAppMetricsDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "edge-1:9090", job: "patina-apps" }
            exp_annotations:
              summary: "Prometheus cannot scrape the per-app metrics of edge-1:9090."
              runbook_url: docs/operations/runbook.md#patinaappmetricsdown
  - name: PatinaAppMetricsDown does not fire
    interval: 1m
    input_series:
      - series: up{instance="edge-1:9090",job="patina-apps"}
        values: 1x4 0x2 1x20
    alert_rule_test:
      - { alertname: PatinaAppMetricsDown, eval_time: 5m }
      - { alertname: PatinaAppMetricsDown, eval_time: 7m }
      - { alertname: PatinaAppMetricsDown, eval_time: 20m }

  - name: PatinaReplicaDown fires
    interval: 1m
    input_series:
      - series: patina_swim_members{instance="edge-1:9090",job="patina"}
        values: 0x25
    alert_rule_test:
      - alertname: PatinaReplicaDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, instance: "edge-1:9090", job: "patina" }
            exp_annotations:
              summary: "A replica on edge-1:9090 is not running, so its routes cannot change."
              runbook_url: docs/operations/runbook.md#patinareplicadown
  - name: PatinaReplicaDown does not fire
    interval: 1m
    input_series:
      - series: patina_swim_members{instance="edge-1:9090",job="patina"}
        values: 3x4 0 3x20
    alert_rule_test:
      - { alertname: PatinaReplicaDown, eval_time: 5m }
      - { alertname: PatinaReplicaDown, eval_time: 7m }
      - { alertname: PatinaReplicaDown, eval_time: 20m }

  - name: PatinaStoreNotWritable fires
    interval: 1m
    input_series:
      - series: patina_store_writable{instance="edge-1:9090",job="patina"}
        values: 1x4 0x20
      - series: patina_swim_members{instance="edge-1:9090",job="patina"}
        values: 3x25
    alert_rule_test:
      - alertname: PatinaStoreNotWritable
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, instance: "edge-1:9090", job: "patina" }
            exp_annotations:
              summary: "edge-1:9090 cannot write to its database."
              runbook_url: docs/operations/runbook.md#patinastorenotwritable
  - name: PatinaStoreNotWritable does not fire
    interval: 1m
    input_series:
      - series: patina_store_writable{instance="edge-1:9090",job="patina"}
        values: 1x4 0x3 1x20
      - series: patina_swim_members{instance="edge-1:9090",job="patina"}
        values: 3x4 0x3 3x20
    alert_rule_test:
      - { alertname: PatinaStoreNotWritable, eval_time: 5m }
      - { alertname: PatinaStoreNotWritable, eval_time: 7m }
      - { alertname: PatinaStoreNotWritable, eval_time: 20m }

  - name: PatinaDiskFault fires
    interval: 1m
    input_series:
      - series: patina_disk_fault{instance="edge-1:9090",job="patina",kind="stalled"}
        values: 0x4 1x20
    alert_rule_test:
      - alertname: PatinaDiskFault
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              { severity: critical, instance: "edge-1:9090", job: "patina", kind: stalled }
            exp_annotations:
              summary: "A disk of edge-1:9090 is stalled."
              runbook_url: docs/operations/runbook.md#patinadiskfault
  - name: PatinaDiskFault does not fire
    interval: 1m
    input_series:
      - series: patina_disk_fault{instance="edge-1:9090",job="patina",kind="stalled"}
        values: 0x4 1 0x20
    alert_rule_test:
      - { alertname: PatinaDiskFault, eval_time: 5m }
      - { alertname: PatinaDiskFault, eval_time: 20m }

  - name: PatinaRoutingStale fires
    interval: 1m
    input_series:
      - series: patina_readiness_stale{instance="edge-1:9090",job="patina"}
        values: 0x4 1x20
    alert_rule_test:
      - alertname: PatinaRoutingStale
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, instance: "edge-1:9090", job: "patina" }
            exp_annotations:
              summary: "edge-1:9090 may be routing with outdated data."
              runbook_url: docs/operations/runbook.md#patinaroutingstale
  - name: PatinaRoutingStale does not fire
    interval: 1m
    input_series:
      - series: patina_readiness_stale{instance="edge-1:9090",job="patina"}
        values: 0x4 1 0x20
    alert_rule_test:
      - { alertname: PatinaRoutingStale, eval_time: 5m }
      - { alertname: PatinaRoutingStale, eval_time: 7m }
      - { alertname: PatinaRoutingStale, eval_time: 20m }

  - name: PatinaMembersLost fires
    interval: 1m
    input_series:
      - series: patina_swim_members{instance="edge-1:9090",job="patina"}
        values: 10x4 3x20
    alert_rule_test:
      - alertname: PatinaMembersLost
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "edge-1:9090", job: "patina" }
            exp_annotations:
              summary: "edge-1:9090 has lost contact with at least half of its cluster."
              runbook_url: docs/operations/runbook.md#patinamemberslost
  - name: PatinaMembersLost does not fire
    interval: 1m
    input_series:
      - series: patina_swim_members{instance="edge-1:9090",job="patina"}
        values: 10x4 9x20
    alert_rule_test:
      - { alertname: PatinaMembersLost, eval_time: 5m }
      - { alertname: PatinaMembersLost, eval_time: 7m }
      - { alertname: PatinaMembersLost, eval_time: 20m }

  - name: PatinaReplicationBehind fires
    interval: 1m
    input_series:
      - series: patina_sync_needs_versions{instance="edge-1:9090",job="patina"}
        values: 500x25
    alert_rule_test:
      - alertname: PatinaReplicationBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "edge-1:9090", job: "patina" }
            exp_annotations:
              summary: "edge-1:9090 is missing more than 100 transactions."
              runbook_url: docs/operations/runbook.md#patinareplicationbehind
  - name: PatinaReplicationBehind does not fire
    interval: 1m
    input_series:
      - series: patina_sync_needs_versions{instance="edge-1:9090",job="patina"}
        values: 500x5 0x20
    alert_rule_test:
      - { alertname: PatinaReplicationBehind, eval_time: 5m }
      - { alertname: PatinaReplicationBehind, eval_time: 7m }
      - { alertname: PatinaReplicationBehind, eval_time: 20m }

  - name: PatinaWriteStorm fires
    interval: 1m
    input_series:
      - series: patina_brake_origins{instance="edge-1:9090",job="patina"}
        values: 0x4 1x20
    alert_rule_test:
      - alertname: PatinaWriteStorm
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "edge-1:9090", job: "patina" }
            exp_annotations:
              summary: "edge-1:9090 is throttling a host that writes too fast."
              runbook_url: docs/operations/runbook.md#patinawritestorm
  - name: PatinaWriteStorm does not fire
    interval: 1m
    input_series:
      - series: patina_brake_origins{instance="edge-1:9090",job="patina"}
        values: 0x4 1x2 0x20
    alert_rule_test:
      - { alertname: PatinaWriteStorm, eval_time: 5m }
      - { alertname: PatinaWriteStorm, eval_time: 7m }
      - { alertname: PatinaWriteStorm, eval_time: 20m }

  - name: PatinaChangeQuarantined fires
    interval: 1m
    input_series:
      - series: patina_quarantine_holds{instance="edge-1:9090",job="patina",kind="change"}
        values: 0x4 1x20
    alert_rule_test:
      - alertname: PatinaChangeQuarantined
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              { severity: warning, instance: "edge-1:9090", job: "patina", kind: "change" }
            exp_annotations:
              summary: "edge-1:9090 has quarantined a change that stalled it."
              runbook_url: docs/operations/runbook.md#patinachangequarantined
  - name: PatinaChangeQuarantined does not fire
    interval: 1m
    input_series:
      - series: patina_quarantine_holds{instance="edge-1:9090",job="patina",kind="change"}
        values: 0x25
    alert_rule_test:
      - { alertname: PatinaChangeQuarantined, eval_time: 5m }
      - { alertname: PatinaChangeQuarantined, eval_time: 7m }
      - { alertname: PatinaChangeQuarantined, eval_time: 20m }

  - name: PatinaRowsRemoved fires
    interval: 1m
    input_series:
      - series: patina_collection_removed_timestamp_seconds{instance="edge-1:9090",job="patina"}
        values: 0x4 300x20
    alert_rule_test:
      - alertname: PatinaRowsRemoved
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "edge-1:9090", job: "patina" }
            exp_annotations:
              summary: "A repair or an audit has removed rows on edge-1:9090."
              runbook_url: docs/operations/runbook.md#patinarowsremoved
  - name: PatinaRowsRemoved does not fire
    interval: 1m
    input_series:
      - series: patina_collection_removed_timestamp_seconds{instance="edge-1:9090",job="patina"}
        values: 0x4 300x1500
    alert_rule_test:
      - { alertname: PatinaRowsRemoved, eval_time: 4m }
      - { alertname: PatinaRowsRemoved, eval_time: 25h }

  - name: PatinaRowsUnresolved fires
    interval: 1m
    input_series:
      - series: patina_collection_unresolved_rows{instance="edge-1:9090",job="patina"}
        values: 0x4 2x20
    alert_rule_test:
      - alertname: PatinaRowsUnresolved
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "edge-1:9090", job: "patina" }
            exp_annotations:
              summary: "edge-1:9090 has rows that differ from a peer's."
              runbook_url: docs/operations/runbook.md#patinarowsunresolved
  - name: PatinaRowsUnresolved does not fire
    interval: 1m
    input_series:
      - series: patina_collection_unresolved_rows{instance="edge-1:9090",job="patina"}
        values: 0x4 2x5 0x20
    alert_rule_test:
      - { alertname: PatinaRowsUnresolved, eval_time: 4m }
      - { alertname: PatinaRowsUnresolved, eval_time: 20m }

  - name: PatinaCheckpointsStale fires
    interval: 1m
    input_series:
      - series: patina_checkpoint_newest_timestamp_seconds{instance="edge-1:9090",job="patina"}
        values: 0x25
      - series: patina_process_start_time_seconds{instance="edge-1:9090",job="patina"}
        values: 1x25
      - series: patina_checkpoint_interval_seconds{instance="edge-1:9090",job="patina"}
        values: 60x25
    alert_rule_test:
      - alertname: PatinaCheckpointsStale
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "edge-1:9090", job: "patina" }
            exp_annotations:
              summary: "edge-1:9090 has not seen a new checkpoint for three intervals."
              runbook_url: docs/operations/runbook.md#patinacheckpointsstale
  - name: PatinaCheckpointsStale does not fire
    interval: 1m
    input_series:
      - series: patina_checkpoint_newest_timestamp_seconds{instance="edge-1:9090",job="patina"}
        values: 0x25
      - series: patina_process_start_time_seconds{instance="edge-1:9090",job="patina"}
        values: 1x25
      - series: patina_checkpoint_interval_seconds{instance="edge-1:9090",job="patina"}
        values: 0x25
      - series: patina_checkpoint_newest_timestamp_seconds{instance="edge-2:9090",job="patina"}
        values: 0+60x25
      - series: patina_process_start_time_seconds{instance="edge-2:9090",job="patina"}
        values: 1x25
      - series: patina_checkpoint_interval_seconds{instance="edge-2:9090",job="patina"}
        values: 60x25
    alert_rule_test:
      - { alertname: PatinaCheckpointsStale, eval_time: 5m }
      - { alertname: PatinaCheckpointsStale, eval_time: 7m }
      - { alertname: PatinaCheckpointsStale, eval_time: 20m }
