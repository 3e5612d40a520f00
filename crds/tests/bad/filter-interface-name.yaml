# expect: "eth0/1" is not a valid interface name: write a name as ip link shows it
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-interface-name
spec:
  interfaces: {names: [eth0/1]}
