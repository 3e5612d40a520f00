{{- /* The prefix of resource names. It does not apply to names that the programs look up or store: both workloads and their
       Services, the agent's ServiceAccount, sluice-ca and the ConfigMap sluice-operator-addresses. */}}
{{- define "sluice.fullname" -}}
{{ .Values.fullnameOverride | default "sluice" }}
{{- end }}

{{- define "sluice.selector" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default "sluice" | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "sluice.labels" -}}
{{ include "sluice.labelsWith" (list . dict) }}
{{- end }}

{{- /* The standard labels, commonLabels and further labels; later ones take precedence. Takes a list of the root and the labels. */}}
{{- define "sluice.labelsWith" -}}
{{- $root := first . }}
{{- $common := $root.Values.commonLabels | default dict }}
{{- include "sluice.checkLabels" $common }}
{{- $labels := include "sluice.selector" $root | fromYaml }}
{{- $_ := set $labels "app.kubernetes.io/version" $root.Chart.AppVersion }}
{{- $_ := set $labels "app.kubernetes.io/managed-by" $root.Release.Service }}
{{- $_ := set $labels "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_") }}
{{- mergeOverwrite $labels $common (last . | default dict) | toYaml }}
{{- end }}

{{- define "sluice.checkLabels" -}}
{{- range $label := list "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" }}
{{- if hasKey $ $label }}
{{- fail (printf "the label %s cannot be overridden, because the chart selects pods by it. Remove it from commonLabels and podLabels" $label) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Not empty if `lookup` works. Under helm template and Argo CD it returns an empty map, instead of a list without items. */}}
{{- define "sluice.seesCluster" -}}
{{- if lookup "v1" "ServiceAccount" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{- define "sluice.caSecret" -}}
{{ .Values.ca.existingSecret | default "sluice-ca" }}
{{- end }}

{{- /* The CA's certificate if the values have it. Otherwise the operator publishes it. */}}
{{- define "sluice.caCertificate" -}}
{{- if .Values.ca.existingSecret }}{{ .Values.ca.certificate }}{{ end }}
{{- end }}

{{- /* Only a Deployment replaces a pod on a lost node. Volumes and several replicas need a StatefulSet. */}}
{{- define "sluice.operatorKind" -}}
{{ ternary "StatefulSet" "Deployment" (or .Values.operator.persistence.enabled (gt (int .Values.operator.replicas) 1)) }}
{{- end }}

{{- /* The addresses of all operator replicas, in order. */}}
{{- define "sluice.replicas" -}}
{{- $replicas := list }}
{{- range $number := until (int .Values.operator.replicas) }}
{{- $replicas = append $replicas (printf "sluice-operator-%d.sluice-operator.%s.svc:%s" $number $.Release.Namespace (include "sluice.port" $)) }}
{{- end }}
{{- join "," $replicas }}
{{- end }}

{{- /* A component's nodeSelector without null labels. Helm removes only those with a default, and a published chart has no
       default architecture. */}}
{{- define "sluice.nodeSelector" -}}
{{- $labels := dict }}
{{- range $key, $value := .nodeSelector }}
{{- if not (kindIs "invalid" $value) }}
{{- $_ := set $labels $key $value }}
{{- end }}
{{- end }}
{{- toYaml $labels }}
{{- end }}

{{- /* Labels as KEY=VALUE,KEY=VALUE. */}}
{{- define "sluice.labelList" -}}
{{- $labels := list }}
{{- range $key, $value := . }}
{{- $labels = append $labels (printf "%s=%s" $key $value) }}
{{- end }}
{{- join "," $labels }}
{{- end }}

{{- /* The nodes that should run an agent. The architecture only describes the images, so a node of another one counts as unprotected. */}}
{{- define "sluice.agentsOn" -}}
{{- include "sluice.labelList" (omit (include "sluice.nodeSelector" .Values.agent | fromYaml) "kubernetes.io/arch") }}
{{- end }}

{{- /* The UDP port of the operator's sFlow listener. Empty if there is no listener. */}}
{{- define "sluice.sflowPort" -}}
{{- (.Values.fleet.sflow).listen | default "" | regexFind "[0-9]+$" }}
{{- end }}

{{- /* The operator's port for agents, replicas and the CLI. */}}
{{- define "sluice.port" -}}
{{ .Values.operator.port | int }}
{{- end }}

{{- /* Not empty if an uninstalled release has left this CRD, and a hook can overwrite it. That takes Helm's server-side apply.
       Takes a list of the root and the CRD. */}}
{{- define "sluice.isAbandoned" -}}
{{- $root := first . }}
{{- $name := dig "metadata" "annotations" "meta.helm.sh/release-name" "" (last .) }}
{{- $namespace := dig "metadata" "annotations" "meta.helm.sh/release-namespace" "" (last .) }}
{{- $isOurs := and (eq $name $root.Release.Name) (eq $namespace $root.Release.Namespace) }}
{{- if and $namespace (not $isOurs) (not (hasPrefix "v3" $root.Capabilities.HelmVersion.Version)) }}
{{- range dig "metadata" "managedFields" list (last .) }}
{{- if and (eq .manager "helm") (eq .operation "Apply") (not (lookup "v1" "ServiceAccount" $namespace "sluice-agent")) }}true{{ end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The operator's ClusterRole is named after its namespace, but the binding is not. A binding's role is immutable, so a release
       that is applied to a second namespace cannot take the permissions of the first. */}}
{{- define "sluice.operatorClusterRole" -}}
{{ include "sluice.fullname" . }}-operator{{ if ne .Release.Namespace "sluice-system" }}-{{ .Release.Namespace }}{{ end }}
{{- end }}
