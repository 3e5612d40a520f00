# expect: "ftp://feeds.example/drop.txt" is not an HTTP or HTTPS URL: write one such as https://
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: set-feed-scheme
spec:
  feeds:
  - {url: "ftp://feeds.example/drop.txt"}
