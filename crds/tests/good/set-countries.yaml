apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: set-countries
spec:
  feeds: [{url: "https://rir.example/delegated-latest"}]
  countries: [NL, be]
  except: [set-minimal, 192.0.2.7]
  asns: [64500, AS64501, 4200000000]
