# expect: "NLD" is not a country code: write two letters, such as NL
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: set-country
spec:
  countries: [NLD]
