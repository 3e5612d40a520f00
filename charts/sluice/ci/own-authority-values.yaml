# An existing CA, for rendering without cluster access (GitOps).
ca:
  existingSecret: own
  certificate: |
    -----BEGIN CERTIFICATE-----
    MIIBBzCBuqADAgECAhQ
    -----END CERTIFICATE-----
