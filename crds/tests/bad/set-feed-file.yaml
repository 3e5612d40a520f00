# expect: "file:///etc/passwd" is not an HTTP or HTTPS URL: write one such as https://
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: set-feed-file
spec:
  feeds:
  - {url: "file:///etc/passwd"}
