settings:
  events: {retention_hours: 72, consumer_groups: [analytics, archive]}
  c2d: {default_ttl_seconds: 7200}
  provisioning: {id_scope: 0ne00AB12CD, max_registrations: 2000000}
  query: {indexed_tags: [floor, location.building]}
  fault_injection: true
nodeSettings:
  cluster: {isolation_seconds: 20}
  limits: {connections: 50000, memory_bytes: 3000000000}
  outbound: {allow: [10.0.0.0/8, 127.0.0.1]}
