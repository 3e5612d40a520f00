{{- /* The operator fills both objects. The chart still renders them, because Helm and Argo CD would otherwise delete a CA that the
       chart itself has generated. Only the upgrade from such a revision repeats their contents, because a rollback would otherwise
       restore a CA that was replaced. The version label tells which revision wrote the objects. */}}
{{- $published := lookup "v1" "ConfigMap" .Release.Namespace "sluice-ca" }}
{{- $isFromChart := dig "metadata" "labels" "app.kubernetes.io/version" "" $published | regexMatch "^0[.][0-6][.]" }}
{{- if not .Values.ca.existingSecret }}
{{- if .Values.ca.certManager }}
{{- fail "ca.certManager: needs ca.existingSecret, the secretName of the Certificate" }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: sluice-ca
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
type: Opaque
{{- with and $isFromChart (lookup "v1" "Secret" .Release.Namespace "sluice-ca").data }}
# Unlike data, these keys stay in the Secret when a later revision omits them.
stringData:
  {{- range $key, $value := pick . "ca.crt" "ca.key" }}
  {{ $key }}: {{ b64dec $value | quote }}
  {{- end }}
{{- end }}
---
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: sluice-ca
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
{{- with include "sluice.caCertificate" . | default (and $isFromChart (dig "data" "ca.crt" "" $published)) }}
data:
  ca.crt: {{ quote . }}
{{- end }}
