{{- if .Values.networkPolicy.enabled }}
{{- /* Agents run in the node's network, so a pod selector cannot match them as peers. Mutual TLS authenticates them. */}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "sluice.fullname" $ }}-operator
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "sluice.selector" . | nindent 6 }}
      app.kubernetes.io/component: operator
  policyTypes: [Ingress]
  ingress:
  # Agents.
  - ports: [{port: agents, protocol: TCP}]
    {{- with .Values.networkPolicy.agentsFrom }}
    from:
    {{- range . }}
    - ipBlock: {cidr: {{ . }}}
    {{- end }}
    {{- end }}
  # The other replicas.
  - ports: [{port: agents, protocol: TCP}]
    from:
    - podSelector:
        matchLabels:
          {{- include "sluice.selector" . | nindent 10 }}
          app.kubernetes.io/component: operator
  - ports: [{port: metrics, protocol: TCP}]
    {{- with .Values.networkPolicy.metricsFrom }}
    from: {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- if include "sluice.sflowPort" . }}
  # Switches and routers that send sFlow.
  - ports: [{port: sflow, protocol: UDP}]
    from:
    {{- range .Values.fleet.sflow.senders }}
    - ipBlock: {cidr: {{ quote . }}}
    {{- end }}
  {{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "sluice.fullname" $ }}-agent
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "sluice.selector" . | nindent 6 }}
      app.kubernetes.io/component: agent
  policyTypes: [Ingress]
  ingress:
  - ports: [{port: metrics, protocol: TCP}]
    {{- with .Values.networkPolicy.metricsFrom }}
    from: {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
