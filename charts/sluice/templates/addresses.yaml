# Each replica writes its address here, and kubelets deliver it to agents and replicas. They use it while cluster DNS is down,
# for example because its pods wait for the readiness taint. The chart sets no data, so upgrades and GitOps leave it alone.
apiVersion: v1
kind: ConfigMap
metadata:
  name: sluice-operator-addresses
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "sluice.fullname" $ }}-operator-addresses
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
rules:
# Each replica publishes its address, so that it can be found without DNS.
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [sluice-operator-addresses]
  verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "sluice.fullname" $ }}-operator-addresses
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "sluice.fullname" $ }}-operator-addresses}
subjects:
- {kind: ServiceAccount, name: {{ include "sluice.fullname" $ }}-operator, namespace: {{ .Release.Namespace }}}
