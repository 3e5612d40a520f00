apiVersion: v2
name: sluice
description: A Kubernetes operator for XDP packet filters and layer 4 load balancers
type: application
version: 0.9.0
appVersion: 0.9.0
# No kubeVersion: it would also reject the version that `helm template` assumes. templates/crds.yaml checks for 1.33.
keywords: [xdp, ebpf, firewall, ddos, load-balancer]
