{{- if .Values.dashboard.enabled }}
{{- /* Grafana's sidecar finds it by its label. */}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "sluice.fullname" $ }}-dashboard
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labelsWith" (list $ .Values.dashboard.labels) | nindent 4 }}
  {{- with .Values.dashboard.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  sluice.json: |
    {{- .Files.Get "files/monitoring/dashboard.json" | nindent 4 }}
{{- end }}
