# The same five sites as the Caddyfile in this directory. They need these keys in patina.toml:
# sources.files.env = ["GIT_BACKEND"]
# acme.dns_providers = [{ provider = "cloudflare", zones = ["apps.example.com"], secret_file = "cloudflare.token" }]
expand_env: true
sites:
  - hostnames: shop.example.com
    backends: localhost:3000
    paths: { /api: localhost:4000 }
    compression: zstd, gzip

  - hostnames: "*.apps.example.com"
    backends: localhost:3001

  - hostnames: wiki.example.com
    backends: localhost:3002
    forward_auth: http://localhost:9091/api/authz/forward-auth
    auth_paths: /admin

  - hostnames: nas.lan
    tls: internal
    backends: https://localhost:5001
    upstream_tls: { ca_file: nas.pem }

  - hostnames: git.example.com
    backends: ${GIT_BACKEND}
    response_headers: { X-Frame-Options: DENY }
