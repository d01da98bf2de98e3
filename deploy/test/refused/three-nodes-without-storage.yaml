# persistence.enabled: must be true with several nodes
persistence: {enabled: false}
