# expect: "5x" is not a growth limit: write 0% to 999999%, or Unlimited
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: set-feed-growth
spec:
  feeds:
  - {url: "https://feeds.example/", maxGrowth: 5x}
