apiVersion: sluice.dev/v1alpha1
kind: XdpBgpPeer
metadata:
  name: bgp-peer-full
spec:
  nodeSelector: {matchLabels: {rack: a}}
  address: 2001:db8::1
  port: 1179
  sourceAddress: 2001:db8:ff::/64
  asn: 4200000000
  localAsn: 4200000000
  passwordSecret: {key: border}
  multihop: true
  holdTime: 30s
  gracefulRestart: {enabled: true, time: 2m}
  bfd: {interval: 100ms, multiplier: 5}
  cidrs: [203.0.113.0/24]
  communities: ["64512:100", "4200000000:1:2", no-export]
  localPreference: 200
  flowSpec: {maxRoutes: 100, communities: ["64512:200"]}
