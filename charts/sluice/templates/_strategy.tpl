{{- /* Not empty if an upgrade starts the new operator pod before it stops the old one. In the nodes' network that takes a second
       node, or the new pod would stay Pending. Without a cluster (helm template, Argo CD) `lookup` finds no node. */}}
{{- define "sluice.startsFirst" -}}
{{- $operator := .Values.operator }}
{{- if kindIs "bool" $operator.startFirst }}
{{- ternary "true" "" $operator.startFirst }}
{{- else if not $operator.affinity }}
{{- $selector := include "sluice.nodeSelector" $operator | fromYaml }}
{{- $count := 0 }}
{{- range (lookup "v1" "Node" "" "").items }}
{{- if include "sluice.takesOperator" (list . $selector) }}
{{- $count = add1 $count }}
{{- end }}
{{- end }}
{{- if or (gt $count 1) (not $operator.hostNetwork) }}true{{ end }}
{{- end }}
{{- end }}

{{- /* Not empty if the operator is sure to be allowed on a node. Takes a list of the node and the operator's nodeSelector.
       A node that is cordoned or down has a taint too. */}}
{{- define "sluice.takesOperator" -}}
{{- $node := first . }}
{{- $isAllowed := true }}
{{- range $key, $value := last . }}
{{- if ne (dig "metadata" "labels" $key "" $node) (toString $value) }}
{{- $isAllowed = false }}
{{- end }}
{{- end }}
{{- range dig "spec" "taints" list $node }}
{{- if and (ne .effect "PreferNoSchedule") (ne .key "node-role.kubernetes.io/control-plane") }}
{{- $isAllowed = false }}
{{- end }}
{{- end }}
{{- if $isAllowed }}true{{ end }}
{{- end }}
