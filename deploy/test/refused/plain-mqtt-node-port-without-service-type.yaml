# plainMqtt.nodePort: requires plainMqtt.serviceType: NodePort or LoadBalancer
plainMqtt: {enabled: true, nodePort: 31883}
