# expect: spec.attach.mode: Unsupported value: "Hardware": supported values: "Auto", "Native", "Generic"
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-attach-mode
spec:
  interfaces:
    names: [eth0]
  attach: {mode: Hardware}
