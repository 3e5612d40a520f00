apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: set-hosts
spec:
  hosts: [home.example.org, Office.Example.org.]
