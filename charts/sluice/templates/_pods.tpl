{{- /* Parts of pod specs. Helm removes a value that is null, so the templates accept a missing map or list of settings. */}}

{{- /* The image and imagePullPolicy of a container. Takes root, program and values (the component's values). */}}
{{- define "sluice.image" -}}
{{- $shared := .root.Values.image }}
{{- $own := .values.image | default dict }}
{{- $repository := $own.repository | default (printf "%s/%s" $shared.registry .program) }}
{{- $tag := $own.tag | default $shared.tag | default .root.Chart.AppVersion -}}
image: {{ $repository }}:{{ $tag }}{{ with $own.digest }}@{{ . }}{{ end }}
imagePullPolicy: {{ $own.pullPolicy | default $shared.pullPolicy }}
{{- end }}

{{- /* The labels of a pod. Takes root, component and values (the component's values). */}}
{{- define "sluice.podLabels" -}}
{{- $labels := .values.podLabels | default dict }}
{{- include "sluice.checkLabels" $labels }}
{{- include "sluice.labelsWith" (list .root (merge (dict "app.kubernetes.io/component" .component) $labels)) }}
{{- end }}

{{- /* Merges the user's security context over the defaults. Takes a list of both; the defaults are YAML text. */}}
{{- define "sluice.securityContext" -}}
{{- $context := first . | fromYaml }}
{{- $own := last . | default dict }}
{{- $context = mergeOverwrite $context (deepCopy $own) }}
{{- range $key, $value := $own }}
{{- if kindIs "invalid" $value }}
{{- $_ := unset $context $key }}
{{- end }}
{{- end }}
{{- toYaml $context }}
{{- end }}

{{- define "sluice.restrictedPod" -}}
runAsNonRoot: true
runAsUser: 65532
seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "sluice.restrictedContainer" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end }}

{{- define "sluice.operatorPod" -}}
{{ include "sluice.restrictedPod" . }}
runAsGroup: 65532
fsGroup: 65532
{{- end }}

{{- /* The agent runs as uid 0 because another user would need file capabilities, which images lose. SELinux denies
       bpf() and the host paths to the default type container_t. Nodes without SELinux ignore the type. */}}
{{- define "sluice.agentContainer" -}}
runAsUser: 0
privileged: false
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
seccompProfile: {type: RuntimeDefault}
seLinuxOptions: {type: spc_t}
capabilities: {drop: [ALL], add: [BPF, NET_ADMIN, NET_RAW, PERFMON]}
{{- end }}

{{- /* operator.affinity and, for several replicas, a term that puts each on a different node. */}}
{{- define "sluice.operatorAffinity" -}}
{{- $affinity := deepCopy (.Values.operator.affinity | default dict) }}
{{- if gt (int .Values.operator.replicas) 1 }}
{{- $labels := set (include "sluice.selector" . | fromYaml) "app.kubernetes.io/component" "operator" }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $labels) }}
{{- $anti := $affinity.podAntiAffinity | default dict }}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $_ := set $affinity "podAntiAffinity" (set $anti $required (prepend (get $anti $required | default list) $term)) }}
{{- end }}
{{- with $affinity }}
{{- toYaml . }}
{{- end }}
{{- end }}

{{- /* The tolerations in `own`, and one for the readiness taint if that is enabled. */}}
{{- define "sluice.tolerations" -}}
{{- $all := .own }}
{{- if .root.Values.agent.readinessTaint }}
{{- $all = append $all (dict "key" (.root.Values.agent.readinessTaintKey | default "sluice.dev/agent-not-ready") "operator" "Exists") }}
{{- end }}
{{- with $all -}}
tolerations: {{- toYaml . | nindent 0 }}
{{- end }}
{{- end }}

{{- /* An operator without a volume leaves a lost node after 10 s instead of 300 s. The only other node may be the control plane.
       Kubernetes uses the first toleration that matches, so those of the user come first. */}}
{{- define "sluice.operatorTolerations" -}}
{{- $all := .Values.operator.tolerations | default list }}
{{- if eq (include "sluice.operatorKind" .) "Deployment" }}
{{- range list "node.kubernetes.io/unreachable" "node.kubernetes.io/not-ready" }}
{{- $all = append $all (dict "key" . "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 10) }}
{{- end }}
{{- $all = append $all (dict "key" "node-role.kubernetes.io/control-plane" "operator" "Exists" "effect" "NoSchedule") }}
{{- end }}
{{- include "sluice.tolerations" (dict "root" . "own" $all) }}
{{- end }}

{{- /* The labels and annotations of a pod that runs kubectl-sluice. Takes root, component and optional annotations. */}}
{{- define "sluice.cliMetadata" -}}
{{- $cli := .root.Values.cli | default dict -}}
labels: {{- include "sluice.podLabels" (dict "root" .root "component" .component "values" $cli) | nindent 2 }}
{{- with merge dict (.annotations | default dict) ($cli.podAnnotations | default dict) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- /* The spec of a pod that runs kubectl-sluice once. Takes root, component, args and an optional env. */}}
{{- define "sluice.cliPod" -}}
{{- $operator := .root.Values.operator }}
{{- $cli := .root.Values.cli | default dict -}}
serviceAccountName: {{ include "sluice.fullname" .root }}-{{ .component }}
restartPolicy: Never
{{- if $operator.hostNetwork }}
# In the node's network, a default-drop filter cannot cut the pod off from the API server.
hostNetwork: true
dnsPolicy: ClusterFirstWithHostNet
{{- end }}
{{- with .root.Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 0 }}
{{- end }}
securityContext: {{- include "sluice.securityContext" (list (include "sluice.restrictedPod" .) $cli.podSecurityContext) | nindent 2 }}
containers:
- name: {{ .component }}
  {{- include "sluice.image" (dict "root" .root "program" "kubectl-sluice" "values" $cli) | nindent 2 }}
  args: {{- toYaml .args | nindent 2 }}
  {{- with .env }}
  env: {{- toYaml . | nindent 2 }}
  {{- end }}
  securityContext: {{- include "sluice.securityContext" (list (include "sluice.restrictedContainer" .) $cli.securityContext) | nindent 4 }}
  {{- /* As a default in values.yaml, this would be merged with the user's limits and could exceed them. */}}
  {{- $resources := dict "requests" (dict "cpu" "50m" "memory" "64Mi") "limits" (dict "memory" "1Gi") }}
  resources: {{- $cli.resources | default $resources | toYaml | nindent 4 }}
{{- /* Scheduled like the operator. With the agents' tolerations, the pod could be placed on a node that is down. */}}
{{- with include "sluice.nodeSelector" $operator | fromYaml }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with ($operator.affinity).nodeAffinity }}
affinity:
  nodeAffinity: {{- toYaml . | nindent 4 }}
{{- end }}
{{- with include "sluice.operatorTolerations" .root }}
{{ . }}
{{- end }}
{{- end }}
