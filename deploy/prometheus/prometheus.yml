# An example Prometheus config for the edge in docs/examples/edge.toml. Replace the targets with
# your hosts, and keep the `job` labels, which the rules and dashboards use.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - recording-rules.yml
  - alerting-rules.yml

scrape_configs:
  # telemetry.prometheus.addr of every edge and worker host.
  - job_name: patina
    static_configs:
      - targets: ["127.0.0.1:9090"]

  # api.addr of an edge. A token is valid only on the host that created it, so repeat this entry for
  # each edge. Add `scheme: https` if the API uses TLS.
  - job_name: patina-apps-edge-1
    metrics_path: /v1/metrics/apps
    # The output of `patina tokens create prometheus --metrics` on that edge.
    authorization:
      credentials_file: edge-1.token
    static_configs:
      - targets: ["127.0.0.1:8081"]
        labels: { job: patina-apps }
