{{- /* The agent has no RBAC permissions. Its only token is the projected one that the operator reviews. */}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: sluice-agent
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: sluice-agent
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "sluice.labels" . | nindent 4 }}
    app.kubernetes.io/component: agent
spec:
  selector:
    matchLabels:
      {{- include "sluice.selector" . | nindent 6 }}
      app.kubernetes.io/component: agent
  # A new agent learns who announces each VIP before the next agent stops. Otherwise it would take that node's VIPs.
  minReadySeconds: 3
  updateStrategy:
    rollingUpdate: {maxUnavailable: {{ .Values.agent.updateStrategy.maxUnavailable }}}
  template:
    metadata:
      labels: {{- include "sluice.podLabels" (dict "root" . "component" "agent" "values" .Values.agent) | nindent 8 }}
      {{- with .Values.agent.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: sluice-agent
      automountServiceAccountToken: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- with .Values.agent.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      hostNetwork: true
      # Resolves cluster names from the node's network.
      dnsPolicy: ClusterFirstWithHostNet
      # The agent exits quickly, because it leaves its programs attached.
      terminationGracePeriodSeconds: 10
      {{- with .Values.agent.podSecurityContext }}
      securityContext: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if .Values.agent.mountBpffs }}
      initContainers:
      - name: mount-bpffs
        {{- include "sluice.image" (dict "root" . "program" "sluice-agent" "values" .Values.agent) | nindent 8 }}
        args: [mount-bpffs, --namespace=/host/proc/1/ns/mnt, "--bpffs={{ .Values.agent.bpffsPath }}/sluice"]
        securityContext: {privileged: true, runAsUser: 0, readOnlyRootFilesystem: true}
        resources: {{- toYaml .Values.agent.resources | nindent 10 }}
        volumeMounts:
        - {name: host-proc, mountPath: /host/proc, readOnly: true}
      {{- end }}
      containers:
      - name: agent
        {{- include "sluice.image" (dict "root" . "program" "sluice-agent" "values" .Values.agent) | nindent 8 }}
        args:
        - --operator=sluice-operator.{{ .Release.Namespace }}.svc:{{ include "sluice.port" . }}
        - --ca=/etc/sluice/ca/ca.crt
        - --token-file=/var/run/secrets/sluice/token
        - --state=/var/lib/sluice-agent
        - --bpffs=/host/bpffs/sluice
        - "--metrics={{ .Values.listenAddress }}:{{ .Values.agent.metricsPort }}"
        {{- if not .Values.agent.layer2 }}
        - --no-layer2
        {{- end }}
        {{- if .Values.agent.arpBursts }}
        - --arp-bursts
        {{- end }}
        {{- if .Values.agent.logDrops }}
        - --log-drops
        {{- end }}
        {{- with .Values.agent.extraArgs }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        env:
        - name: SLUICE_NODE
          valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
        - {name: SLUICE_OPERATOR_ADDRESSES, value: /etc/sluice/addresses}
        - {name: RUST_LOG, value: {{ .Values.agent.logLevel | quote }}}
        {{- /* A variable, so that extraArgs can override it. The agent rejects a repeated flag. */}}
        - {name: SLUICE_ROUTE_TABLE, value: {{ .Values.agent.routeTable | int64 | quote }}}
        {{- with .Values.metricsSources }}
        - {name: SLUICE_METRICS_SOURCES, value: {{ join "," . | quote }}}
        {{- end }}
        {{- if .Values.tracing.endpoint }}
        - {name: SLUICE_OTLP_ENDPOINT, value: {{ .Values.tracing.endpoint | quote }}}
        {{- end }}
        {{- with .Values.agent.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        ports:
        - {name: metrics, containerPort: {{ .Values.agent.metricsPort }}, hostPort: {{ .Values.agent.metricsPort }}}
        securityContext:
          {{- include "sluice.securityContext" (list (include "sluice.agentContainer" .) .Values.agent.securityContext) | nindent 10 }}
        livenessProbe:
          httpGet: {path: /healthz, port: metrics}
          failureThreshold: 6
        readinessProbe:
          httpGet: {path: /readyz, port: metrics}
          periodSeconds: 2
        resources: {{- toYaml .Values.agent.resources | nindent 10 }}
        volumeMounts:
        - {name: state, mountPath: /var/lib/sluice-agent}
        # Not at /sys/fs/bpf, where the default AppArmor profile of container runtimes denies writes.
        - {name: bpffs, mountPath: /host/bpffs}
        # The node's name servers, which no feed may block. The pod's own resolv.conf names the cluster's DNS.
        - {name: resolv-conf, mountPath: /host/etc/resolv.conf, readOnly: true}
        - {name: systemd-resolve, mountPath: /run/systemd/resolve, readOnly: true}
        - {name: ca, mountPath: /etc/sluice/ca, readOnly: true}
        - {name: addresses, mountPath: /etc/sluice/addresses, readOnly: true}
        - {name: bgp, mountPath: /etc/sluice/bgp, readOnly: true}
        - {name: token, mountPath: /var/run/secrets/sluice, readOnly: true}
        {{- with .Values.agent.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
      - name: state
        hostPath: {path: {{ .Values.agent.statePath }}, type: DirectoryOrCreate}
      - name: bpffs
        hostPath: {path: {{ .Values.agent.bpffsPath }}, type: Directory}
      - name: resolv-conf
        hostPath: {path: /etc/resolv.conf, type: FileOrCreate}
      - name: systemd-resolve
        hostPath: {path: /run/systemd/resolve, type: DirectoryOrCreate}
      {{- if .Values.agent.mountBpffs }}
      - name: host-proc
        hostPath: {path: /proc, type: Directory}
      {{- end }}
      - name: ca
        # Naming the key makes the pod wait until the operator has published it.
        configMap: {name: sluice-ca, items: [{key: ca.crt, path: ca.crt}]}
      - name: addresses
        configMap: {name: sluice-operator-addresses, optional: true}
      - name: bgp
        secret: {secretName: sluice-bgp, optional: true}
      - name: token
        projected:
          sources:
          - serviceAccountToken: {path: token, audience: sluice-operator, expirationSeconds: 3600}
      {{- with .Values.agent.extraVolumes }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- with .Values.agent.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "sluice.nodeSelector" .Values.agent | fromYaml }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "sluice.tolerations" (dict "root" . "own" .Values.agent.tolerations) }}
      {{- . | nindent 6 }}
      {{- end }}
