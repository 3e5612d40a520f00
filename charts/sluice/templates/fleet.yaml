{{- $_ := include "sluice.fleet.validate" (.Values.fleet | default dict) -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "sluice.fullname" $ }}-fleet
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
data:
  fleet.yaml: |
    {{- toYaml .Values.fleet | nindent 4 }}
