service:
  type: NodePort
  nodePorts: {mqtts: 30883, amqps: 30671, https: 30443, kafka: 30093}
  externalTrafficPolicy: Cluster
