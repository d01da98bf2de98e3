# A hub with one node. From the root of the repository:
#
#     docker compose -f deploy/compose/one-node.yaml up --build --wait
#     docker compose -f deploy/compose/one-node.yaml exec hub ironhub device create dev1
#
# Set HUB_HOSTNAME to the name that devices use, if they run on other machines. Other services of this project connect to hub.test,
# because several SDKs refuse host names without a dot.
name: ironhub
services:
  hub:
    image: ironhub
    build: ../..
    restart: unless-stopped
    stop_grace_period: 30s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    # The admin listener stays inside the container.
    # 9093 is for Kafka clients. Remove it if Alertmanager or Kafka uses this port of the machine.
    ports: ["8883:8883", "5671:5671", "443:443", "9093:9093"]
    volumes: ["data:/var/lib/ironhub"]
    networks:
      default: {aliases: [hub.test]}
    environment:
      IRONHUB_HOSTNAME: ${HUB_HOSTNAME:-localhost}
      IRONHUB_TLS_NAMES: hub.test
      # MQTT without TLS for other services of this project. For a network that you trust, also add "1883:1883" to the ports.
      # Anybody on the network path can read and change its passwords, tokens and messages.
      #IRONHUB_MQTT_LISTEN: 0.0.0.0:1883
volumes:
  data:
