# expect: "192.0.2.7" is not a full host name: write one such as home.example.org
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: set-host-address
spec:
  hosts: [192.0.2.7]
