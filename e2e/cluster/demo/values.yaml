# Helm values of the demo cluster. Its nodes have the images already.
image: {pullPolicy: Never}
services: {default: true}
addressSets: {configMapNamespaces: [default]}
