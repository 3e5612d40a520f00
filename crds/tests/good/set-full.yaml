# Every field of a set.
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: full
spec:
  entries:
  - {cidr: 192.0.2.0/24, comment: "scans ports", expiresAt: "2027-01-31T00:00:00Z"}
  - {cidr: "2001:db8::/32", expiresAt: "2027-01-31T01:00:00.5+01:00"}
  - {cidr: 198.51.100.0/24, expiresAt: "9999-12-31T23:59:59Z"}
  - cidr: 203.0.113.7/32
  configMaps:
  - {namespace: security, name: blocklists, key: botnet.txt}
  - {namespace: security, name: "more.lists"}
  files: [lists/scanners.txt, more.txt]
  feeds:
  - url: https://www.spamhaus.org/drop/drop_v4.json
    format: SpamhausJson
    interval: 12h
    timeout: 1m
    maxBytes: 4194304
    minEntries: 500
    maxShrink: 30%
    maxGrowth: 1000%
  - url: "http://feeds.example:8080/plain.txt?all=1"
    maxGrowth: Unlimited
  sets: [minimal, spamhaus.drop]
  except: [192.0.2.7/32, "2001:db8:1::/48"]
