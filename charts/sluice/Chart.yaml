apiVersion: v2
name: sluice
description: XDP policies for a whole cluster, from an object to packets dropped in the driver
type: application
version: 0.3.0
appVersion: 0.3.0
# What CEL of the CRDs needs; tested with 1.37.
kubeVersion: ">=1.30.0-0"
keywords: [xdp, ebpf, firewall, ddos, load-balancer]
