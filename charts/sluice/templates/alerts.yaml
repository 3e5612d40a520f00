{{- if .Values.prometheusRule.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "sluice.fullname" . | quote }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labelsWith" (list $ .Values.prometheusRule.labels) | nindent 4 }}
  {{- with .Values.prometheusRule.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- /* Read as a file, so that Helm leaves the Prometheus templates in the annotations alone. */}}
  {{- $alerts := .Files.Get "files/monitoring/alerts.yaml" | fromYaml }}
  {{- with $url := .Values.prometheusRule.runbookUrl }}
  {{- range $alerts.groups }}
  {{- range .rules }}
  {{- $_ := set .annotations "runbook_url" (printf "%s#%s" $url (lower .alert)) }}
  {{- end }}
  {{- end }}
  {{- end }}
  {{- toYaml $alerts | nindent 2 }}
{{- end }}
