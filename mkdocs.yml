# The documentation site. `scripts/docs` builds it with Zensical, which reads the configuration format of MkDocs.
site_name: Ironhub
site_description: An open-source IoT hub that speaks the protocols of Azure IoT Hub
site_url: !ENV [IRONHUB_SITE_URL, "http://localhost:8000/"]
site_dir: target/site
repo_url: https://github.com/ironhub/ironhub
edit_uri: edit/main/docs/

theme:
  font: false
  features:
    - content.action.edit
    - content.code.copy
    - navigation.footer
    - navigation.tabs
    - search.highlight
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
    - media: "(prefers-color-scheme: dark)"
      scheme: slate

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - repository_links:RepositoryLinks
  - toc:
      permalink: true
      # Gives headings the same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

# Zensical would refuse links to files outside of docs/. lychee checks all links instead.
validation: false

nav:
  - Start:
      - Introduction: index.md
      - start/install.md
      - start/quickstart.md
      - start/troubleshooting.md
  - Guides:
      - guides/trust.md
      - guides/kafka.md
      - guides/telegraf.md
      - guides/grafana.md
      - guides/node-red.md
      - guides/mqtt-broker.md
      - guides/ci.md
      - guides/firmware.md
      - guides/migration.md
  - Features:
      - features/console.md
      - features/fleet.md
      - features/event-logs.md
      - features/kafka.md
      - features/topics.md
      - features/routing.md
      - features/postgres.md
      - features/queries.md
      - features/jobs.md
      - features/rollouts.md
      - features/configurations.md
      - features/provisioning.md
      - features/storage.md
      - features/edge.md
      - features/gateway.md
      - features/fault-injection.md
  - Operations:
      - operations/operators-guide.md
      - operations/cluster.md
      - operations/scaling.md
      - operations/partitions.md
      - operations/upgrades.md
      - operations/connections.md
      - operations/backup.md
      - operations/keys.md
      - operations/changes.md
      - operations/losses.md
      - operations/sizing.md
      - operations/loadtest.md
      - Runbooks:
          - operations/runbooks/index.md
          - operations/runbooks/authority-expires.md
          - operations/runbooks/backup-old.md
          - operations/runbooks/certificate-expires.md
          - operations/runbooks/clock-unconfirmed.md
          - operations/runbooks/connections-refused.md
          - operations/runbooks/consumer-behind.md
          - operations/runbooks/dead-letters.md
          - operations/runbooks/devices-rate-limited.md
          - operations/runbooks/disk-almost-full.md
          - operations/runbooks/disk-slow.md
          - operations/runbooks/down.md
          - operations/runbooks/endpoint-failing.md
          - operations/runbooks/endpoint-paused.md
          - operations/runbooks/events-lost.md
          - operations/runbooks/events-overdue.md
          - operations/runbooks/files-damaged.md
          - operations/runbooks/files-lost.md
          - operations/runbooks/files-missing.md
          - operations/runbooks/leaders-unbalanced.md
          - operations/runbooks/logins-refused.md
          - operations/runbooks/memory-high.md
          - operations/runbooks/messages-dropped.md
          - operations/runbooks/moves-blocked.md
          - operations/runbooks/no-leader.md
          - operations/runbooks/no-spare-room.md
          - operations/runbooks/too-few-partitions.md
          - operations/runbooks/topic-messages-dropped.md
          - operations/runbooks/retained-limit.md
          - operations/runbooks/topics-stalled.md
          - operations/runbooks/doubling-slow.md
          - operations/runbooks/upgrade-not-finalized.md
          - operations/runbooks/node-down.md
          - operations/runbooks/nodes-share-host.md
          - operations/runbooks/old-key-valid.md
          - operations/runbooks/provisioning-failing.md
          - operations/runbooks/replica-behind.md
          - operations/runbooks/replica-failed.md
          - operations/runbooks/replicas-differ.md
          - operations/runbooks/restarts.md
          - operations/runbooks/rollout-halted.md
          - operations/runbooks/telemetry-refused.md
          - operations/runbooks/writes-lost.md
          - operations/runbooks/writes-refused.md
  - Reference:
      - reference/cli.md
      - reference/settings.md
      - reference/metrics.md
      - reference/limits.md
      - reference/guarantees.md
      - reference/compatibility.md
      - reference/mqtt-conformance.md
      - reference/known-issues.md
      - reference/measurements.md
      - reference/device-protocols.md
      - reference/service-protocols.md
      - reference/glossary.md
  - Internals:
      - internals/architecture.md
      - internals/design.md
      - internals/releasing.md
