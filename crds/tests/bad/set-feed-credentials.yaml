# expect: the URL contains credentials, which any reader of the object could see: remove the part before the @
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: set-feed-credentials
spec:
  feeds:
  - {url: "https://me:secret@feeds.example/drop.txt"}
