# expect: "101%" is not a percentage: write 0% to 100%
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: set-feed-shrink
spec:
  feeds:
  - {url: "https://feeds.example/", maxShrink: 101%}
