{{- /* Before the release is deleted: detaches every node, stops the operator and records the result in the statuses. */}}
{{- define "sluice.uninstallHook" -}}
helm.sh/hook: pre-delete
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
{{- if .Values.uninstall.detach }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: sluice-uninstall
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
  annotations:
    {{- include "sluice.uninstallHook" . | nindent 4 }}
    helm.sh/hook-weight: "-1"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: sluice-uninstall
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
  annotations:
    {{- include "sluice.uninstallHook" . | nindent 4 }}
    helm.sh/hook-weight: "-1"
rules:
# The agents are replaced by pods that detach, and these go again.
- apiGroups: [apps]
  resources: [daemonsets]
  verbs: [get, create, delete]
# Which of them are done.
- apiGroups: [""]
  resources: [pods]
  verbs: [list]
# The operator is stopped first, so that it cannot overwrite the final statuses.
- apiGroups: [apps]
  resources: [statefulsets]
  resourceNames: [sluice-operator]
  verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: sluice-uninstall
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
  annotations:
    {{- include "sluice.uninstallHook" . | nindent 4 }}
    helm.sh/hook-weight: "-1"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: sluice-uninstall}
subjects:
- {kind: ServiceAccount, name: sluice-uninstall, namespace: {{ .Release.Namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sluice-uninstall
  labels: {{- include "sluice.labels" . | nindent 4 }}
  annotations:
    {{- include "sluice.uninstallHook" . | nindent 4 }}
    helm.sh/hook-weight: "-1"
rules:
# The final statuses, which say which nodes were detached.
- apiGroups: [sluice.dev]
  resources: [xdpfilters, xdploadbalancers, xdpaddresssets, xdpnodes]
  verbs: [list]
- apiGroups: [sluice.dev]
  resources: [xdpfilters/status, xdploadbalancers/status, xdpaddresssets/status, xdpnodes/status]
  verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: sluice-uninstall
  labels: {{- include "sluice.labels" . | nindent 4 }}
  annotations:
    {{- include "sluice.uninstallHook" . | nindent 4 }}
    helm.sh/hook-weight: "-1"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: sluice-uninstall}
subjects:
- {kind: ServiceAccount, name: sluice-uninstall, namespace: {{ .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: sluice-uninstall
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
  annotations:
    {{- include "sluice.uninstallHook" . | nindent 4 }}
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
spec:
  backoffLimit: 0
  # Also where its own node is lost. The cluster makes some twenty pods a second: thousands of nodes take minutes.
  activeDeadlineSeconds: {{ add .Values.uninstall.timeoutSeconds 600 }}
  template:
    metadata:
      labels:
        {{- include "sluice.labels" . | nindent 8 }}
        app.kubernetes.io/component: uninstall
    spec:
      serviceAccountName: sluice-uninstall
      restartPolicy: Never
      {{- if .Values.operator.hostNetwork }}
      # As the operator: a filter that drops by default must not keep it from the API server.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 6 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: uninstall
        image: {{ include "sluice.image" (dict "root" . "program" "kubectl-sluice") }}
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        args: [detach, --all, --ignore-unreached, --sluice-namespace={{ .Release.Namespace }}, --timeout={{ .Values.uninstall.timeoutSeconds }}s]
        # A variable rather than a flag, which the image of an older release would reject.
        env: [{name: SLUICE_UNINSTALL, value: "true"}]
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
      # Where the operator may run, and not where agents do: those tolerate a node that is gone, and there it would not start.
      {{- with .Values.operator.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "sluice.tolerations" (dict "root" . "own" .Values.operator.tolerations) }}
      {{- . | nindent 6 }}
      {{- end }}
{{- end }}
