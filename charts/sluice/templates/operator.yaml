{{- include "sluice.checkStorage" . }}
{{- include "sluice.checkCheckpoint" . }}
{{- if eq (include "sluice.port" . | int) (int .Values.operator.metricsPort) }}
{{- fail (printf "operator.port: %s is also operator.metricsPort: change one of the two" (include "sluice.port" .)) }}
{{- end }}
{{- $kind := include "sluice.operatorKind" . }}
{{- /* Headless, because an agent's failsafe passes replies from the operator's pod address. */}}
apiVersion: v1
kind: Service
metadata:
  name: sluice-operator
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "sluice.labels" . | nindent 4 }}
    app.kubernetes.io/component: operator
spec:
  clusterIP: None
  # A replica serves the committed plans before it is ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "sluice.selector" . | nindent 4 }}
    app.kubernetes.io/component: operator
  ports:
  - {name: agents, port: {{ include "sluice.port" . }}, targetPort: agents}
  - {name: metrics, port: {{ .Values.operator.metricsPort }}, targetPort: metrics}
---
apiVersion: apps/v1
kind: {{ $kind }}
metadata:
  name: sluice-operator
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "sluice.labels" . | nindent 4 }}
    app.kubernetes.io/component: operator
spec:
  replicas: {{ .Values.operator.replicas }}
  {{- if eq $kind "Deployment" }}
  {{- if include "sluice.startsFirst" . }}
  # The new pod is ready while it waits for the Lease of the old one.
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  {{- else }}
  # The new pod may need the ports of the old one. Recreate would wait forever for a pod on a lost node.
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  {{- end }}
  {{- else }}
  # The first replica bootstraps the cluster only after all others report an empty store.
  podManagementPolicy: Parallel
  serviceName: sluice-operator
  {{- end }}
  selector:
    matchLabels:
      {{- include "sluice.selector" . | nindent 6 }}
      app.kubernetes.io/component: operator
  template:
    metadata:
      labels: {{- include "sluice.podLabels" (dict "root" . "component" "operator" "values" .Values.operator) | nindent 8 }}
      annotations:
        # The operator reads these only at startup, so a change must restart it.
        checksum/fleet: {{ toYaml .Values.fleet | sha256sum }}
        {{- with include "sluice.caCertificate" . }}
        checksum/ca: {{ sha256sum . }}
        {{- end }}
        {{- with omit (.Values.operator.podAnnotations | default dict) "checksum/fleet" "checksum/ca" }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "sluice.fullname" $ }}-operator
      {{- with .Values.operator.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- if .Values.operator.hostNetwork }}
      # The failsafe protects node addresses but not pod addresses. In the node's network, a default-drop filter cannot cut the
      # operator off from the agents or the API server.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- with include "sluice.operatorAffinity" . }}
      affinity: {{- . | nindent 8 }}
      {{- end }}
      {{- with .Values.operator.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 6 }}
      {{- end }}
      securityContext:
        {{- include "sluice.securityContext" (list (include "sluice.operatorPod" .) .Values.operator.podSecurityContext) | nindent 8 }}
      containers:
      - name: operator
        {{- include "sluice.image" (dict "root" . "program" "sluice-operator" "values" .Values.operator) | nindent 8 }}
        args:
        - --source=kubernetes
        - --ca-dir=/etc/sluice/ca
        - --fleet=/etc/sluice/fleet/fleet.yaml
        - "--listen={{ .Values.listenAddress }}:{{ include "sluice.port" . }}"
        - "--metrics={{ .Values.listenAddress }}:{{ .Values.operator.metricsPort }}"
        - --namespace={{ .Release.Namespace }}
        {{- if .Values.agent.readinessTaint }}
        - --readiness-taint
        {{- with .Values.agent.readinessTaintKey }}
        - --readiness-taint-key={{ . }}
        {{- end }}
        {{- end }}
        - --replica={{ eq $kind "Deployment" | ternary "sluice-operator-0" "$(SLUICE_POD)" }}.sluice-operator.{{ .Release.Namespace }}.svc:{{ include "sluice.port" . }}
        - --replicas={{ include "sluice.replicas" . }}
        {{- with .Values.operator.extraArgs }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        env:
        # A variable rather than a flag, so that commands run with kubectl exec see it too.
        - {name: SLUICE_DATA, value: /data}
        - {name: SLUICE_STORAGE, value: {{ if .Values.operator.persistence.enabled }}persistent{{ else }}ephemeral{{ end }}}
        {{- if not (include "sluice.caCertificate" .) }}
        - {name: SLUICE_CA_SECRET, value: {{ include "sluice.caSecret" . | quote }}}
        - {name: SLUICE_CREATE_CA, value: {{ not .Values.ca.existingSecret | quote }}}
        {{- end }}
        {{- /* Only if nodeSelector alone determines the agents' nodes. A variable, so that extraArgs can override it. */}}
        {{- $hasNodeAffinity := ((.Values.agent.affinity).nodeAffinity).requiredDuringSchedulingIgnoredDuringExecution }}
        {{- if and (has (dict "operator" "Exists") .Values.agent.tolerations) (not $hasNodeAffinity) }}
        - {name: SLUICE_AGENTS_ON, value: {{ include "sluice.agentsOn" . | quote }}}
        {{- end }}
        {{- with .Values.metricsSources }}
        - {name: SLUICE_METRICS_SOURCES, value: {{ join "," . | quote }}}
        {{- end }}
        {{- with .Values.commonLabels }}
        - {name: SLUICE_COMMON_LABELS, value: {{ include "sluice.labelList" . | quote }}}
        {{- end }}
        - name: SLUICE_POD
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: SLUICE_POD_IP
          valueFrom: {fieldRef: {fieldPath: status.podIP}}
        - {name: SLUICE_OPERATOR_ADDRESSES, value: /etc/sluice/addresses}
        - {name: RUST_LOG, value: {{ .Values.operator.logLevel | quote }}}
        {{- if (.Values.services).default }}
        - {name: SLUICE_DEFAULT_LOAD_BALANCER, value: "true"}
        {{- end }}
        {{- with (.Values.services).nodeSelector }}
        - {name: SLUICE_SERVICE_NODE_SELECTOR, value: {{ toJson . | quote }}}
        {{- end }}
        {{- with (.Values.services).forwarding }}
        - {name: SLUICE_SERVICE_FORWARDING, value: {{ . | quote }}}
        {{- end }}
        {{- with (.Values.services).interfaces }}
        - {name: SLUICE_SERVICE_INTERFACES, value: {{ toJson . | quote }}}
        {{- end }}
        {{- if .Values.tracing.endpoint }}
        - {name: SLUICE_OTLP_ENDPOINT, value: {{ .Values.tracing.endpoint | quote }}}
        - {name: SLUICE_TRACED_NODES, value: {{ .Values.tracing.nodes | quote }}}
        {{- end }}
        {{- with .Values.operator.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        ports:
        - {name: agents, containerPort: {{ include "sluice.port" . }}}
        - {name: metrics, containerPort: {{ .Values.operator.metricsPort }}}
        {{- with include "sluice.sflowPort" . }}
        - {name: sflow, containerPort: {{ . }}, protocol: UDP}
        {{- end }}
        securityContext:
          {{- include "sluice.securityContext" (list (include "sluice.restrictedContainer" .) .Values.operator.securityContext) | nindent 10 }}
        terminationMessagePolicy: FallbackToLogsOnError
        livenessProbe:
          httpGet: {path: /healthz, port: metrics}
          failureThreshold: 6
        # Ready once the replica has read the API and caught up with the leader.
        readinessProbe:
          httpGet: {path: /readyz, port: metrics}
          periodSeconds: 2
        resources: {{- toYaml .Values.operator.resources | nindent 10 }}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: ca, mountPath: /etc/sluice/ca, readOnly: true}
        - {name: fleet, mountPath: /etc/sluice/fleet, readOnly: true}
        - {name: addresses, mountPath: /etc/sluice/addresses, readOnly: true}
        {{- with .Values.operator.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.operator.extraContainers }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      volumes:
      - name: ca
        secret:
          secretName: {{ include "sluice.caSecret" . }}
          {{- if not .Values.ca.existingSecret }}
          optional: true
          {{- else if .Values.ca.certManager }}
          items: [{key: tls.crt, path: ca.crt}, {key: tls.key, path: ca.key}]
          {{- end }}
      - name: fleet
        configMap: {name: {{ include "sluice.fullname" $ }}-fleet}
      - name: addresses
        configMap: {name: sluice-operator-addresses, optional: true}
      {{- if not .Values.operator.persistence.enabled }}
      - name: data
        emptyDir: {}
      {{- end }}
      {{- with .Values.operator.extraVolumes }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- with include "sluice.nodeSelector" .Values.operator | fromYaml }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "sluice.operatorTolerations" . }}
      {{- . | nindent 6 }}
      {{- end }}
  {{- with .Values.operator.persistence }}
  {{- if .enabled }}
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      {{- if eq .storageClass "-" }}
      storageClassName: ""
      {{- else if .storageClass }}
      storageClassName: {{ .storageClass }}
      {{- end }}
      resources: {requests: {storage: {{ .size }}}}
  {{- end }}
  {{- end }}
{{- if gt (int .Values.operator.replicas) 1 }}
---
# A quorum needs two of the three replicas.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "sluice.fullname" $ }}-operator
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "sluice.selector" . | nindent 6 }}
      app.kubernetes.io/component: operator
{{- end }}
