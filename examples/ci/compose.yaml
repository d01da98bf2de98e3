# Runs tests against a new hub (docs/guides/ci.md).
name: ironhub-ci
services:
  hub:
    image: ironhub
    environment:
      # The name for the certificate and the connection strings. Several SDKs refuse names without a dot, such as `hub`.
      IRONHUB_HOSTNAME: hub.test
    networks:
      default: {aliases: [hub.test]}
    # Permits port 443 without root. Docker does this by default, Podman does not.
    sysctls: {net.ipv4.ip_unprivileged_port_start: "0"}
    volumes: ["data:/var/lib/ironhub"]

  tests:
    # Replace the image and the command with your own.
    image: ironhub
    command: [ironhub, device, simulate, dev1, --create, --messages, "3", --ca-file, /hub/data/ca.pem]
    depends_on:
      hub: {condition: service_healthy}
    # Only the user of the hub can read its files.
    user: "1000"
    volumes: ["data:/hub:ro"]
    environment:
      HUB_CA: /hub/data/ca.pem
    # Sets the connection strings as variables.
    entrypoint: [sh, -c, 'export $$(cat /hub/data/hub.env) && exec "$$@"', sh]

volumes:
  data:
