replicas: 1
loadTest:
  enabled: true
  scenario: telemetry methods
  options: [--protocol=gateway, --rate=1000000, --duration=24h]
  agents: 20
  threads: 4
  nodeSelector: {pool: load}
  gatewayPolicy: adapters
