{{- include "sluice.checkStorage" . }}
{{- /* Headless: agents need the operator's own address, because that is what their failsafe lets answers in from. */}}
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
  # Before it has read the API it serves what was agreed, and agents find it by this name.
  publishNotReadyAddresses: true
  selector:
    {{- include "sluice.selector" . | nindent 4 }}
    app.kubernetes.io/component: operator
  ports:
  - {name: agents, port: 9443, targetPort: agents}
  - {name: metrics, port: {{ .Values.operator.metricsPort }}, targetPort: metrics}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: sluice-operator
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "sluice.labels" . | nindent 4 }}
    app.kubernetes.io/component: operator
spec:
  replicas: {{ .Values.operator.replicas }}
  # The first replica waits until all others say that they have no store.
  podManagementPolicy: Parallel
  serviceName: sluice-operator
  selector:
    matchLabels:
      {{- include "sluice.selector" . | nindent 6 }}
      app.kubernetes.io/component: operator
  template:
    metadata:
      labels:
        {{- include "sluice.labels" . | nindent 8 }}
        app.kubernetes.io/component: operator
      annotations:
        # Read at the start only.
        checksum/fleet: {{ toYaml .Values.fleet | sha256sum }}
        checksum/ca: {{ (include "sluice.authority" . | fromJson).crt | sha256sum }}
    spec:
      serviceAccountName: sluice-operator
      {{- with .Values.operator.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- if .Values.operator.hostNetwork }}
      # A node's own addresses are behind the failsafe, a pod's are not: a filter that drops everything else on this node
      # must not keep agents from the operator, or the operator from the API server.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- if gt (int .Values.operator.replicas) 1 }}
      # A node takes one replica with it.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels:
                {{- include "sluice.selector" . | nindent 16 }}
                app.kubernetes.io/component: operator
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: operator
        image: {{ include "sluice.image" (dict "root" . "program" "sluice-operator") }}
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        args:
        - --source=kubernetes
        - --ca-dir=/etc/sluice/ca
        - --fleet=/etc/sluice/fleet/fleet.yaml
        - "--listen={{ .Values.listenAddress }}:9443"
        - "--metrics={{ .Values.listenAddress }}:{{ .Values.operator.metricsPort }}"
        - --namespace={{ .Release.Namespace }}
        {{- if .Values.agent.readinessTaint }}
        - --readiness-taint
        {{- end }}
        - --replica=$(SLUICE_POD).sluice-operator.{{ .Release.Namespace }}.svc:9443
        - --replicas={{ include "sluice.replicas" . }}
        env:
        # In the environment, so that commands which are run in the pod find it too.
        - {name: SLUICE_DATA, value: /data}
        {{- /* With other tolerations it is not known here which nodes they are. Older operators do not know it, and may be asked to run. */}}
        {{- if has (dict "operator" "Exists") .Values.agent.tolerations }}
        - {name: SLUICE_AGENTS_ON, value: {{ include "sluice.agentsOn" . | quote }}}
        {{- end }}
        - name: SLUICE_POD
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: SLUICE_POD_IP
          valueFrom: {fieldRef: {fieldPath: status.podIP}}
        - {name: SLUICE_OPERATOR_ADDRESSES, value: /etc/sluice/addresses}
        - {name: RUST_LOG, value: {{ .Values.operator.logLevel | quote }}}
        {{- if .Values.tracing.endpoint }}
        - {name: SLUICE_OTLP_ENDPOINT, value: {{ .Values.tracing.endpoint | quote }}}
        - {name: SLUICE_TRACED_NODES, value: {{ .Values.tracing.nodes | quote }}}
        {{- end }}
        {{- with .Values.operator.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        ports:
        - {name: agents, containerPort: 9443}
        - {name: metrics, containerPort: {{ .Values.operator.metricsPort }}}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        livenessProbe:
          httpGet: {path: /healthz, port: metrics}
          failureThreshold: 6
        # Ready once the API was read and it has all that the others have: until then it serves what was agreed before.
        readinessProbe:
          httpGet: {path: /readyz, port: metrics}
          periodSeconds: 2
        resources: {{- toYaml .Values.operator.resources | nindent 10 }}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: ca, mountPath: /etc/sluice/ca, readOnly: true}
        - {name: fleet, mountPath: /etc/sluice/fleet, readOnly: true}
        - {name: addresses, mountPath: /etc/sluice/addresses, readOnly: true}
      volumes:
      - name: ca
        secret: {secretName: {{ include "sluice.caSecret" . }}}
      - name: fleet
        configMap: {name: sluice-fleet}
      - name: addresses
        configMap: {name: sluice-operator-addresses, optional: true}
      {{- if not .Values.operator.persistence.enabled }}
      - name: data
        emptyDir: {}
      {{- end }}
      {{- with .Values.operator.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "sluice.tolerations" (dict "root" . "own" .Values.operator.tolerations) }}
      {{- . | nindent 6 }}
      {{- end }}
  {{- with .Values.operator.persistence }}
  {{- if .enabled }}
  volumeClaimTemplates:
  - metadata: {name: data}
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
# Two of three can decide, one cannot.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: sluice-operator
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "sluice.selector" . | nindent 6 }}
      app.kubernetes.io/component: operator
{{- end }}
