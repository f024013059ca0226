# Three nodes, a gateway and Prometheus on one machine:
#
#   docker compose -f deploy/compose.yaml up
#   go env -w GOPROXY=http://127.0.0.1:8080
#   docker compose -f deploy/compose.yaml exec n1 ringmod status
#
# To use another upstream, run GOPROXY=https://mirror.example.com docker compose up.
# mTLS is off, so do not expose the nodes outside this network. Alerts are at http://127.0.0.1:9090/alerts.

name: ringmod

x-ringmod: &ringmod
  image: ghcr.io/ringmod/ringmod-direct
  user: "65534:65534"
  restart: unless-stopped
  stop_grace_period: 45s # downloads have 30 s to finish

x-node: &node
  <<: *ringmod
  command:
    - node
    - --insecure
    - --join=n1:8083
    - --join=n2:8083
    - --join=n3:8083
    - --admin-addr=:8081
    - --data-dir=/var/lib/ringmod

services:
  n1:
    <<: *node
    build: {context: .., dockerfile: deploy/compose.Containerfile} # builds the shared image if it cannot be pulled
    hostname: n1
    environment: {GOPROXY: "${GOPROXY:-}", RINGMOD_GRPC_ADDR: "n1:8082", RINGMOD_GOSSIP_ADDR: "n1:8083", RINGMOD_ADDR: "n1:8082"}
    volumes: ["n1:/var/lib/ringmod"]
  n2:
    <<: *node
    hostname: n2
    environment: {GOPROXY: "${GOPROXY:-}", RINGMOD_GRPC_ADDR: "n2:8082", RINGMOD_GOSSIP_ADDR: "n2:8083", RINGMOD_ADDR: "n2:8082"}
    volumes: ["n2:/var/lib/ringmod"]
  n3:
    <<: *node
    hostname: n3
    environment: {GOPROXY: "${GOPROXY:-}", RINGMOD_GRPC_ADDR: "n3:8082", RINGMOD_GOSSIP_ADDR: "n3:8083", RINGMOD_ADDR: "n3:8082"}
    volumes: ["n3:/var/lib/ringmod"]

  gateway:
    <<: *ringmod
    environment: {GOPROXY: "${GOPROXY:-}"}
    command:
      - gateway
      - --view-from=n1:8082
      - --view-from=n2:8082
      - --view-from=n3:8082
      - --http-addr=:8080
      - --admin-addr=:8081
      - --cache-dir=/var/lib/ringmod
    volumes: ["gateway:/var/lib/ringmod"]
    ports: ["127.0.0.1:8080:8080"]

  prometheus:
    image: prom/prometheus
    volumes:
      - ./prometheus:/etc/prometheus:ro
      - prometheus:/prometheus
    ports: ["127.0.0.1:9090:9090"]

volumes: {n1: {}, n2: {}, n3: {}, gateway: {}, prometheus: {}}
