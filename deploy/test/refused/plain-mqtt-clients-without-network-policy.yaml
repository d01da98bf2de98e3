# plainMqtt.clients: requires networkPolicy.enabled: true
plainMqtt: {enabled: true, clients: [{podSelector: {}}]}
networkPolicy: {enabled: false}
