# Three nodes and a router, to be tried on one machine:
#
#   cd deploy
#   mkdir -m 700 private                                   keeps this machine's other users out
#   openssl rand -hex 32 > private/secret                  readable by user 1000, who runs the nodes
#   (umask 077; echo "KVORUM_PASSWORD=$(openssl rand -hex 16)" > .env)
#   docker compose up --build
#   redis-cli -p 7379 -a PASSWORD set a 1                  or at any node: 7151, 7152, 7153
#
# For a cluster that survives a machine, start one node on each, with the same secret and password.

x-node: &node
  image: kvorum
  restart: unless-stopped
  # Handing over and flushing take up to 20 seconds.
  stop_grace_period: 30s
  secrets: [cluster]
  ulimits:
    nofile: 65536
  logging:
    driver: json-file
    options: { max-size: 10m, max-file: "5" }
  healthcheck:
    test:
      - CMD
      - bash
      - -c
      - exec 3<>/dev/tcp/127.0.0.1/7201 && printf 'GET /healthz HTTP/1.0\r\n\r\n' >&3 && grep -q '200 OK' <&3
    interval: 5s
    start_period: 60s
    start_interval: 1s

x-settings: &settings
  KVORUM_LISTEN: 0.0.0.0:7001
  KVORUM_PASSWORD: ${KVORUM_PASSWORD:?write it into .env, see the top of this file}
  KVORUM_SECRET_FILE: /run/secrets/cluster
  # A node that has lost its volume joins again.
  KVORUM_JOIN: node-1:7201,node-2:7201,node-3:7201
  # Other containers find a healthy node at node-1:7251, node-2:7251 and node-3:7251.
  KVORUM_SENTINEL_NAME: mymaster
  # Each node would take half of the machine.
  KVORUM_MAX_MEMORY: ${KVORUM_MAX_MEMORY:-512mb}

services:
  node-1:
    <<: *node
    build: { context: .., dockerfile: deploy/Dockerfile }
    environment: { <<: *settings, KVORUM_ADVERTISE: node-1 }
    # One Redis, and the dashboard, which shows the status without a password.
    ports: ["127.0.0.1:7151:7151", "127.0.0.1:7201:7201"]
    volumes: [node-1:/data]
  node-2:
    <<: *node
    environment: { <<: *settings, KVORUM_ADVERTISE: node-2 }
    ports: ["127.0.0.1:7152:7151"]
    volumes: [node-2:/data]
    depends_on: [node-1]
  node-3:
    <<: *node
    environment: { <<: *settings, KVORUM_ADVERTISE: node-3 }
    ports: ["127.0.0.1:7153:7151"]
    volumes: [node-3:/data]
    depends_on: [node-1]

  # Makes one cluster of them, once; later it finds that there is nothing to do.
  init:
    image: kvorum
    command: ctl init --nodes node-1:7201,node-2:7201,node-3:7201 --secret-file /run/secrets/cluster
    secrets: [cluster]
    depends_on:
      node-1: { condition: service_healthy }
      node-2: { condition: service_healthy }
      node-3: { condition: service_healthy }

  router:
    image: kvorum
    command: router --listen 0.0.0.0:7379 --cluster node-1:7001,node-2:7001,node-3:7001
    restart: unless-stopped
    environment:
      KVORUM_PASSWORD: ${KVORUM_PASSWORD:?write it into .env, see the top of this file}
      KVORUM_ROUTER_SECRET_FILE: /run/secrets/cluster
    secrets: [cluster]
    ports: ["127.0.0.1:7379:7379"]
    depends_on:
      init: { condition: service_completed_successfully }

volumes:
  node-1:
  node-2:
  node-3:

secrets:
  cluster: { file: ./private/secret }
