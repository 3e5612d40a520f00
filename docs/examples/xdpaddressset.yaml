# A set of addresses for filters to refer to. By itself it drops nothing.
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: bad-nets
spec:
  entries:
  - {cidr: 198.51.100.0/24, comment: scans SSH, expiresAt: "2099-01-31T00:00:00Z"}
  # Uncomment to add a public block list, which the operator then fetches twice a day. Check its terms of use first.
  # feeds:
  # - url: https://www.spamhaus.org/drop/drop_v4.json
  #   format: SpamhausJson
  #   interval: 12h
  #   minEntries: 500
  except: [198.51.100.7/32]
