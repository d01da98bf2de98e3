plainMqtt:
  enabled: true
  serviceType: LoadBalancer
  annotations: {service.beta.kubernetes.io/azure-load-balancer-internal: "true"}
  nodePort: 31883
  clients: [{ipBlock: {cidr: 10.20.0.0/16}}]
