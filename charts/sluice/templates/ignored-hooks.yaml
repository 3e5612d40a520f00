{{- /* `helm template | kubectl apply` also applies the uninstall Job. This object then tells the Job that no uninstall has begun.
       Only a tool that ignores hooks creates it: Helm does not render it, and Argo CD runs no rollback hooks. */}}
{{- if and .Values.uninstall.detach (not (include "sluice.seesCluster" .)) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "sluice.fullname" . }}-ignored-hooks
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
data:
  name: {{ include "sluice.fullname" . }}-ignored-hooks
{{- end }}
