apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-redirect
spec:
  interfaces:
    names: [eth0]
  steering:
  - {name: dns, queue: 4, protocol: UDP, source: 192.0.2.0/24, sourcePort: 53}
  rules:
  - name: dns
    action: Redirect
    redirect: {socket: resolver, fallback: Drop}
    match: {queues: ["4-7"]}
  - name: rest
    action: Redirect
    redirect: {interface: eth1}
    match: {protocols: [UDP]}
