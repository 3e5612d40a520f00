# expect: spec.interfaces.names[0]: Too long: may not be more than 127 bytes
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-interface-name-too-long
spec:
  interfaces: {names: [nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn]}
