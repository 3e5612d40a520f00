apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: slow-rates
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: logins
    action: RateLimit
    rateLimit: {packetsPerMinute: 5, burst: 5, per: Source, banFor: 1h30m}
    match: {protocols: [TCP], destinationPorts: ["993"], tcpFlags: {set: [SYN], unset: [ACK]}}
  - name: knocks
    action: RateLimit
    rateLimit: {packetsPerHour: 3, burst: 3, per: Source}
    match: {protocols: [UDP], destinationPorts: ["62201"]}
