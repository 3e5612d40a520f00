apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan, namespace: metallb-system}
spec:
  addresses:
  - 192.0.2.40 - 192.0.2.50
  - 2001:DB8::7/120
  avoidBuggyIPs: true
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: public, namespace: metallb-system, labels: {reach: world}}
spec:
  addresses: [203.0.113.0/28, 203.0.113.77/32]
  autoAssign: false
  serviceAllocation:
    priority: 20
    namespaces: [shop]
    namespaceSelectors: [{matchLabels: {public: "yes"}}]
    serviceSelectors: [{matchExpressions: [{key: tier, operator: NotIn, values: [test]}]}]
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan, namespace: metallb-system}
spec:
  ipAddressPools: [lan]
  interfaces: [eth1]
  nodeSelectors: [{matchLabels: {rack: a}}, {matchLabels: {rack: b}}]
---
apiVersion: metallb.io/v1beta1
kind: BGPAdvertisement
metadata: {name: public, namespace: metallb-system}
spec:
  ipAddressPoolSelectors: [{matchLabels: {reach: world}}]
  aggregationLength: 32
  localPref: 150
  communities: [inside, "64512:10", "large:64512:1:2"]
---
apiVersion: metallb.io/v1beta1
kind: Community
metadata: {name: names, namespace: metallb-system}
spec:
  communities: [{name: inside, value: "65535:65281"}]
---
apiVersion: metallb.io/v1beta1
kind: BFDProfile
metadata: {name: fast, namespace: metallb-system}
spec: {receiveInterval: 100, transmitInterval: 100, detectMultiplier: 5}
---
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata: {name: tor, namespace: metallb-system}
spec:
  myASN: 64512
  peerASN: 64512
  peerAddress: 198.51.100.1
  password: swordfish
  peerPort: 1179
  holdTime: 1m15s
  keepaliveTime: 0s
  bfdProfile: fast
  nodeSelectors: [{matchLabels: {rack: a}}]
---
apiVersion: v1
kind: Service
metadata: {name: signalling, namespace: default, annotations: {metallb.io/loadBalancerIPs: 192.0.2.41}}
spec:
  type: LoadBalancer
  ports: [{port: 3868, protocol: SCTP}]
