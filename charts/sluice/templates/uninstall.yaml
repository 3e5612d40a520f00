{{- /* Before the release is deleted: detaches every node, stops the operator and records the result in the statuses. */}}
{{- define "sluice.uninstallHook" -}}
helm.sh/hook: pre-delete
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
{{- if .Values.uninstall.detach }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "sluice.fullname" $ }}-uninstall
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
  annotations:
    {{- include "sluice.uninstallHook" . | nindent 4 }}
    helm.sh/hook-weight: "-1"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "sluice.fullname" $ }}-uninstall
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
  annotations:
    {{- include "sluice.uninstallHook" . | nindent 4 }}
    helm.sh/hook-weight: "-1"
rules:
# Replaces the agents with a temporary DaemonSet that detaches each node.
- apiGroups: [apps]
  resources: [daemonsets]
  verbs: [get, create, delete]
# Finds the nodes that have detached.
- apiGroups: [""]
  resources: [pods]
  verbs: [list]
# The operator is stopped first, so that it cannot overwrite the final statuses.
- apiGroups: [apps]
  resources: [statefulsets, deployments]
  resourceNames: [sluice-operator]
  verbs: [delete]
# A later install must not continue from the checkpoint.
- apiGroups: [""]
  resources: [secrets]
  verbs: [deletecollection]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "sluice.fullname" $ }}-uninstall
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
  annotations:
    {{- include "sluice.uninstallHook" . | nindent 4 }}
    helm.sh/hook-weight: "-1"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "sluice.fullname" $ }}-uninstall}
subjects:
- {kind: ServiceAccount, name: {{ include "sluice.fullname" $ }}-uninstall, namespace: {{ .Release.Namespace }}}
---
# Not a hook, because Argo CD 3.3 fails when it creates a cluster-scoped hook again. The account exists only during the uninstall.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "sluice.fullname" $ }}-uninstall
  labels: {{- include "sluice.labels" . | nindent 4 }}
rules:
# The final statuses, which say which nodes were detached.
- apiGroups: [sluice.dev]
  resources: [xdpfilters, xdploadbalancers, xdpaddresssets, xdpprotections, xdpbgppeers, xdpaddresspools, xdpmitigations, xdpnodes]
  verbs: [list]
- apiGroups: [sluice.dev]
  resources: [xdpfilters/status, xdploadbalancers/status, xdpaddresssets/status, xdpprotections/status, xdpbgppeers/status, xdpaddresspools/status, xdpmitigations/status, xdpnodes/status]
  verbs: [patch]
# Services must not stay Ready.
- apiGroups: [""]
  resources: [services]
  verbs: [list]
- apiGroups: [""]
  resources: [services/status]
  verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "sluice.fullname" $ }}-uninstall
  labels: {{- include "sluice.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "sluice.fullname" $ }}-uninstall}
subjects:
- {kind: ServiceAccount, name: {{ include "sluice.fullname" $ }}-uninstall, namespace: {{ .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "sluice.fullname" $ }}-uninstall
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-delete
    # A Job that Helm has given up on would detach the nodes of the next installation, once its image can be pulled.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
spec:
  backoffLimit: 0
  # Ends the Job even if its node is lost. A cluster creates about 20 pods per second, so thousands of nodes take minutes.
  activeDeadlineSeconds: {{ add .Values.uninstall.timeoutSeconds 600 }}
  # A tool that ignores hooks could not apply another image to a Job that stays.
  ttlSecondsAfterFinished: 300
  template:
    metadata:
      {{- include "sluice.cliMetadata" (dict "root" . "component" "uninstall") | nindent 6 }}
    spec:
      {{- $namespace := printf "--sluice-namespace=%s" .Release.Namespace }}
      {{- $args := list "detach" "--all" "--uninstall" "--ignore-unreached" $namespace (printf "--timeout=%ds" (int .Values.uninstall.timeoutSeconds)) }}
      {{- $env := list }}
      {{- if not (include "sluice.seesCluster" .) }}
      {{- $marker := dict "name" (printf "%s-ignored-hooks" (include "sluice.fullname" .)) "key" "name" "optional" true }}
      {{- $env = list (dict "name" "SLUICE_IGNORED_HOOKS" "valueFrom" (dict "configMapKeyRef" $marker)) }}
      {{- end }}
      {{- include "sluice.cliPod" (dict "root" . "component" "uninstall" "args" $args "env" $env) | nindent 6 }}
{{- end }}
