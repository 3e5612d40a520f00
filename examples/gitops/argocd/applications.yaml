apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: sluice
  namespace: argocd
  finalizers: [resources-finalizer.argocd.argoproj.io]
spec:
  project: default
  destination: {server: https://kubernetes.default.svc, namespace: sluice-system}
  sources:
  - repoURL: registry.example.com/sluice
    chart: sluice
    targetRevision: 0.9.0
    helm:
      valueFiles: [$network/sluice/values.yaml]
  - {repoURL: https://git.example.com/network.git, targetRevision: main, ref: network}
  syncPolicy:
    automated: {prune: true, selfHeal: true}
    syncOptions: [CreateNamespace=true]
    managedNamespaceMetadata:
      labels: {pod-security.kubernetes.io/enforce: privileged}
---
# The policies have no sync waves, so Argo CD applies each commit without waiting for the one before.
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: sluice-policies, namespace: argocd}
spec:
  project: default
  destination: {server: https://kubernetes.default.svc, namespace: sluice-system}
  source: {repoURL: https://git.example.com/network.git, targetRevision: main, path: policies/production}
  syncPolicy:
    automated: {prune: true, selfHeal: true, allowEmpty: false}
    # The first sync fails until the CRDs exist. Each retry takes the newest commit.
    retry: {limit: 10, refresh: true}
