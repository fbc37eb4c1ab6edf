# Runs three edges and a worker host with two machines. See docs/operations/containers.md.
name: patina

x-patina: &patina
  image: patina
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-replica: &replica
  <<: *patina
  restart: unless-stopped
  # Must be longer than proxy.drain_timeout_ms.
  stop_grace_period: 45s
  depends_on:
    certificates: { condition: service_completed_successfully }

# Shares the worker host's network namespace, like a process running on that host.
x-on-worker: &on-worker
  <<: *patina
  network_mode: service:worker
  depends_on:
    worker: { condition: service_healthy }

services:
  # Generates the certificates on the first run. No other service mounts the volume with the CA key.
  certificates:
    <<: *patina
    network_mode: none
    healthcheck: { disable: true }
    volumes: ["authority:/var/lib/patina", "tls:/etc/patina/tls"]
    entrypoint: [sh, -ec]
    command:
      - |
        if [ -e tls/ca.pem ]; then exit; fi
        rm -f tls/* /var/lib/patina/*
        patina tls ca generate --out /var/lib/patina
        patina tls client generate --ca /var/lib/patina --out tls
        patina tls server generate 172.30.0.11 172.30.0.12 172.30.0.13 172.30.0.20 --ca /var/lib/patina --out tls
        cp /var/lib/patina/ca.pem tls/

  ams:
    <<: *replica
    environment:
      {
        PATINA__REPLICA__NODE: edge-ams,
        PATINA__REPLICA__REGION: ams,
        PATINA__GOSSIP__ADDR: "172.30.0.11:8787",
      }
    networks: { pops: { ipv4_address: 172.30.0.11 } }
    ports: ["127.0.0.1:8081:8080"]
    volumes:
      ["./edge.toml:/etc/patina/patina.toml:ro", "tls:/etc/patina/tls:ro", "ams:/var/lib/patina"]

  iad:
    <<: *replica
    environment:
      {
        PATINA__REPLICA__NODE: edge-iad,
        PATINA__REPLICA__REGION: iad,
        PATINA__GOSSIP__ADDR: "172.30.0.12:8787",
      }
    networks: { pops: { ipv4_address: 172.30.0.12 } }
    ports: ["127.0.0.1:8082:8080"]
    volumes:
      ["./edge.toml:/etc/patina/patina.toml:ro", "tls:/etc/patina/tls:ro", "iad:/var/lib/patina"]

  syd:
    <<: *replica
    environment:
      {
        PATINA__REPLICA__NODE: edge-syd,
        PATINA__REPLICA__REGION: syd,
        PATINA__GOSSIP__ADDR: "172.30.0.13:8787",
      }
    networks: { pops: { ipv4_address: 172.30.0.13 } }
    ports: ["127.0.0.1:8083:8080"]
    volumes:
      ["./edge.toml:/etc/patina/patina.toml:ro", "tls:/etc/patina/tls:ro", "syd:/var/lib/patina"]

  worker:
    <<: *replica
    command: [agent, --config, /etc/patina/patina.toml]
    networks: { pops: { ipv4_address: 172.30.0.20 } }
    volumes:
      [
        "./worker.toml:/etc/patina/patina.toml:ro",
        "tls:/etc/patina/tls:ro",
        "worker:/var/lib/patina",
      ]

  # Two example machines that respond with their name. Any HTTP server would work.
  hello-1:
    <<: *on-worker
    healthcheck: { disable: true }
    entrypoint:
      [
        node,
        -e,
        "require('http').createServer((_, answer) => answer.end('hello-1\\n')).listen(3001)",
      ]
    init: true

  hello-2:
    <<: *on-worker
    healthcheck: { disable: true }
    entrypoint:
      [
        node,
        -e,
        "require('http').createServer((_, answer) => answer.end('hello-2\\n')).listen(3002)",
      ]
    init: true

  # Publishes the two machines and exits.
  publish:
    <<: *on-worker
    healthcheck: { disable: true }
    # The command finds the API's token in the worker host's volume.
    volumes:
      [
        "./machines.json:/etc/patina/machines.json:ro",
        "./worker.toml:/etc/patina/patina.toml:ro",
        "worker:/var/lib/patina:ro",
      ]
    command: [publish, /etc/patina/machines.json]

networks:
  pops:
    ipam: { config: [{ subnet: 172.30.0.0/24 }] }

volumes: { authority, tls, ams, iad, syd, worker }
