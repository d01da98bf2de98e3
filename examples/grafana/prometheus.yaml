# Prometheus for a hub and Telegraf on the same machine (docs/guides/grafana.md).
global:
  scrape_interval: 5s
rule_files:
  - ../../deploy/helm/ironhub/alerts/ironhub.yaml
scrape_configs:
  # List all nodes of a hub in one job.
  - job_name: ironhub
    static_configs:
      - targets: ["127.0.0.1:9600"]
  - job_name: telemetry
    static_configs:
      - targets: ["127.0.0.1:9273"]
