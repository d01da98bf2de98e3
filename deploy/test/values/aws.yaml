# Network Load Balancer. Its idle timeout for TCP is 350 s by default, and the attribute below raises it to 30 minutes.
# Clients in the cluster connect without the load balancer, so list only the addresses of its subnets.
# The load balancer sends new connections to a removed pod for up to two minutes, so each node waits that long before it
# stops. Run Helm with `--timeout 20m`.
hostname: hub.example.net
service:
  type: LoadBalancer
  loadBalancerClass: service.k8s.aws/nlb
  annotations:
    service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing
    service.beta.kubernetes.io/aws-load-balancer-nlb-target-type: ip
    service.beta.kubernetes.io/aws-load-balancer-listener-attributes.TCP-8883: tcp.idle_timeout.seconds=1800
    service.beta.kubernetes.io/aws-load-balancer-listener-attributes.TCP-5671: tcp.idle_timeout.seconds=1800
    service.beta.kubernetes.io/aws-load-balancer-listener-attributes.TCP-443: tcp.idle_timeout.seconds=1800
    service.beta.kubernetes.io/aws-load-balancer-listener-attributes.TCP-9093: tcp.idle_timeout.seconds=1800
    service.beta.kubernetes.io/aws-load-balancer-target-group-attributes: proxy_protocol_v2.enabled=true
  proxyProtocol: [10.0.0.0/20, 10.0.16.0/20]
persistence: {storageClass: gp3}
shutdown: {delaySeconds: 120}
