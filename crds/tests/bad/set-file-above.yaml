# expect: "lists/../../hosts" is outside the directory of this file: write a relative path
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: set-file-above
spec:
  files: [lists/../../hosts]
