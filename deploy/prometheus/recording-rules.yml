# Recording rules for Patina. The alerting rules and the fleet dashboard use them.
groups:
  - name: patina-recording
    rules:
      - record: instance:patina_http_requests:rate5m
        expr: sum without (code_class) (rate(patina_http_requests_total[5m]))

      - record: instance:patina_http_requests_5xx:ratio_rate5m
        expr: |
          sum without (code_class) (rate(patina_http_requests_total{code_class="5xx"}[5m]))
          / instance:patina_http_requests:rate5m

      # This series is above 0 while an edge has evidence that the platform fails requests: a failure of a host or a
      # path, errors that no app can cause, or a large share of failing apps. Each app counts once, whatever its traffic.
      - record: instance:patina_platform_faults:evidence
        expr: |
          sum without (code) (patina_conditions{code=~"host-down|relay-unreachable|relay-hub-failed|gateway-unreachable|table-full"}) > 0
          or
          sum without (code) (rate(patina_http_errors_total{code=~"ROUTE_NOT_READY|ROUTE_NO_GATEWAY|PROXY_SHUTDOWN"}[5m]))
            / instance:patina_http_requests:rate5m > 0.01
          or
          sum without (code) (patina_conditions{code="app-failing"})
            >= clamp_min(max_over_time(patina_responding_apps[1h]) / 2, 3)
          or
          patina_responding_apps * 0

      - record: instance:patina_http_request_duration_seconds:p99_rate5m
        expr: histogram_quantile(0.99, rate(patina_http_request_duration_seconds_bucket[5m]))

      - record: app:patina_app_requests:rate5m
        expr: sum by (app) (rate(patina_app_requests_total[5m]))

      - record: app:patina_app_requests_5xx:ratio_rate5m
        expr: |
          sum by (app) (rate(patina_app_requests_total{status_class="5xx"}[5m]))
          / app:patina_app_requests:rate5m

      # The median ignores a minority of downloads and long polls. The filter removes NaN.
      - record: app:patina_app_request_duration_seconds:p50_rate5m
        expr: |
          histogram_quantile(0.5, sum by (app, le) (rate(patina_app_request_duration_seconds_bucket[5m]))) > 0

      - record: app:patina_app_request_duration_seconds:p99_rate5m
        expr: histogram_quantile(0.99, sum by (app, le) (rate(patina_app_request_duration_seconds_bucket[5m])))
