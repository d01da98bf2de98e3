# A hub with three nodes on one machine, behind a load balancer. It shows how a cluster works, and continues when a
# container stops. To survive the loss of a machine, run each node on a machine of its own (docs/operations/operators-guide.md).
#
#     openssl rand -hex 32 > deploy/compose/join-token && chmod 644 deploy/compose/join-token
#     docker compose -f deploy/compose/three-nodes.yaml up --build --wait
#     docker compose -f deploy/compose/three-nodes.yaml exec hub-1 ironhub cluster status
name: ironhub-cluster

x-node: &node
  image: ironhub
  build: ../..
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  secrets: [join-token]

x-settings: &settings
  IRONHUB_HOSTNAME: ${HUB_HOSTNAME:-localhost}
  # The name for other services of this project.
  IRONHUB_TLS_NAMES: hub.test
  IRONHUB_JOIN: hub-1:7400,hub-2:7400,hub-3:7400
  IRONHUB_JOIN_TOKEN_FILE: /run/secrets/join-token
  # The load balancer checks the health of the nodes.
  IRONHUB_ADMIN_LISTEN: 0.0.0.0:9600
  # MQTT without TLS; also enable it in haproxy.cfg. For a network that you trust, add "1883:1883" to the ports below.
  # Anybody on the network path can read and change its passwords, tokens and messages.
  #IRONHUB_MQTT_LISTEN: 0.0.0.0:1883

services:
  hub-1:
    <<: *node
    environment: {<<: *settings, IRONHUB_NODE_ID: "1", IRONHUB_ADVERTISE: hub-1}
    volumes: ["data-1:/var/lib/ironhub"]
  hub-2:
    <<: *node
    environment: {<<: *settings, IRONHUB_NODE_ID: "2", IRONHUB_ADVERTISE: hub-2}
    volumes: ["data-2:/var/lib/ironhub"]
  hub-3:
    <<: *node
    environment: {<<: *settings, IRONHUB_NODE_ID: "3", IRONHUB_ADVERTISE: hub-3}
    volumes: ["data-3:/var/lib/ironhub"]
  load-balancer:
    image: haproxy:3.2-alpine
    restart: unless-stopped
    depends_on: [hub-1, hub-2, hub-3]
    # 9093 is for Kafka clients. Remove it if Alertmanager or Kafka uses this port of the machine.
    ports: ["8883:8883", "5671:5671", "443:443", "9093:9093"]
    networks:
      default: {aliases: [hub.test]}
    sysctls: {net.ipv4.ip_unprivileged_port_start: "0"}
    configs:
      - {source: haproxy, target: /usr/local/etc/haproxy/haproxy.cfg}

configs:
  haproxy:
    file: haproxy.cfg
secrets:
  join-token:
    file: join-token
volumes:
  data-1:
  data-2:
  data-3:
