# Data sources of Grafana (docs/guides/grafana.md).
apiVersion: 1
datasources:
  - name: Prometheus
    type: prometheus
    access: proxy
    url: http://127.0.0.1:9090
    isDefault: true
  # The database of docs/guides/telegraf.md. Grafana reads the password from its environment.
  - name: Telemetry
    type: postgres
    url: 127.0.0.1:5432
    user: telegraf
    jsonData: {database: telegraf, sslmode: disable}
    secureJsonData: {password: $PGPASSWORD}
