# expect: "feeds.example/drop.txt" is not an HTTP or HTTPS URL: write one such as https://
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: set-feed-url
spec:
  feeds:
  - {url: feeds.example/drop.txt}
