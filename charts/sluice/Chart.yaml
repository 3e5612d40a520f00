apiVersion: v2
name: sluice
description: A Kubernetes operator for XDP packet filters and layer 4 load balancers
type: application
version: 0.7.0
appVersion: 0.7.0
# The CRDs need 1.33. The lower bound lets `helm template` work in Helm releases that assume an older cluster.
kubeVersion: ">=1.30.0-0"
keywords: [xdp, ebpf, firewall, ddos, load-balancer]
