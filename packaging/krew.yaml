apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: sluice
spec:
  version: v${VERSION}
  homepage: ${HOMEPAGE}
  shortDescription: Inspect and test Sluice XDP policies
  description: |
    Shows the status, counters and dropped packets of Sluice policies, and controls their rollouts.
    Lints policies and tests them against packets and captures without a cluster.
  platforms:
  - selector:
      matchLabels: {os: ${OS}, arch: ${ARCH}}
    uri: ${DIST_URL}/${NAME}.tar.gz
    sha256: "${SHA256}"
    files:
    - {from: ${NAME}/bin/${PROGRAM}, to: .}
    - {from: ${NAME}/LICENSE, to: .}
    - {from: ${NAME}/NOTICES.txt, to: .}
    bin: ${PROGRAM}
