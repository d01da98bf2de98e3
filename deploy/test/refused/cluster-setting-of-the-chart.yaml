# nodeSettings.cluster.node_id: the chart sets the cluster options itself
nodeSettings: {cluster: {node_id: 7}}
