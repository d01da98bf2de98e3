# A namespace whose quota demands requests and limits.
resources: {requests: {cpu: 500m, memory: 1Gi}, limits: {cpu: "1", memory: 1Gi}}
jobs: {resources: {limits: {cpu: 500m}}}
settings: {events: {retention_hours: 72}}
loadTest: {enabled: true, resources: {limits: {cpu: "1"}}}
