# expect: "soon" is not a duration: write "30m", "1h" or "24h"
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: set-feed-interval
spec:
  feeds:
  - {url: "https://feeds.example/", interval: soon}
