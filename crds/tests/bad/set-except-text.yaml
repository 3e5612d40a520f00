# expect: "192.0.2.300" is not a prefix: write an address and a length
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: set-except-text
spec:
  except: [192.0.2.300]
