{{- /* Parts of the Jobs that check the images. They must be admitted and scheduled wherever the upgrade itself would be. */}}

{{- /* The pod spec of an installed component, if an upgrade could stop one of its pods. Takes a list of the root and the component. */}}
{{- define "sluice.runningPod" -}}
{{- $name := printf "sluice-%s" (last .) }}
{{- $pod := dict }}
{{- range $kind := ternary (list "DaemonSet") (list "StatefulSet" "Deployment") (eq (last .) "agent") }}
{{- $workload := lookup "apps/v1" $kind (first $).Release.Namespace $name }}
{{- if or ($workload.status).readyReplicas ($workload.status).currentNumberScheduled }}
{{- $pod = $workload.spec.template.spec }}
{{- end }}
{{- end }}
{{- toYaml $pod }}
{{- end }}

{{- /* Not empty if the upgrade changes the image or how it is pulled, and the pull needs no Secret that the upgrade has yet to create.
       Takes a list of the root, the running pod's spec and the output of sluice.image. */}}
{{- define "sluice.changesImage" -}}
{{- $root := first . }}
{{- $running := index . 1 }}
{{- $secrets := $root.Values.imagePullSecrets | default list }}
{{- $before := list (pick (first $running.containers) "image" "imagePullPolicy") ($running.imagePullSecrets | default list) }}
{{- $isChanged := ne (toJson $before) (toJson (list (last . | fromYaml) $secrets)) }}
{{- range $secrets }}
{{- if not (or (has . ($running.imagePullSecrets | default list)) (lookup "v1" "Secret" $root.Release.Namespace .name)) }}
{{- $isChanged = false }}
{{- end }}
{{- end }}
{{- if $isChanged }}true{{ end }}
{{- end }}

{{- /* Small requests fit a full node. A LimitRange may reject them, but it admits the component's own.
       Takes a list of the root and the component's values. */}}
{{- define "sluice.imageCheckResources" -}}
{{- $root := first . }}
{{- $own := (last .).resources | default dict }}
{{- if (lookup "v1" "LimitRange" $root.Release.Namespace "").items }}
{{- toYaml $own }}
{{- else if ($root.Values.cli).resources }}
{{- toYaml $root.Values.cli.resources }}
{{- else }}
{{- $small := dict "requests" (dict "cpu" "10m" "memory" "32Mi") "limits" (dict "memory" "128Mi") }}
{{- /* A quota may require the other fields that the component states. */}}
{{- toYaml (merge $small (deepCopy $own)) }}
{{- end }}
{{- end }}

{{- /* A Kubernetes quantity as a number. */}}
{{- define "sluice.quantity" -}}
{{- $units := dict "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $unit := regexFind "[A-Za-z]+$" (toString .) }}
{{- mulf (trimSuffix $unit (toString .)) (get $units $unit | default 1) }}
{{- end }}

{{- /* Not empty if a quota has no room for another Job and its pod. Takes a list of the root and the pod's resources. */}}
{{- define "sluice.exceedsQuota" -}}
{{- $needs := dict "pods" 1 "count/pods" 1 "count/jobs.batch" 1 }}
{{- range $name, $amount := (last .).limits }}
{{- $_ := set $needs (printf "limits.%s" $name) $amount }}
{{- end }}
{{- range $name, $amount := merge dict ((last .).requests | default dict) ((last .).limits | default dict) }}
{{- $_ := set $needs (printf "requests.%s" $name) $amount }}
{{- $_ := set $needs $name $amount }}
{{- end }}
{{- range $quota := (lookup "v1" "ResourceQuota" (first .).Release.Namespace "").items }}
{{- range $name, $hard := ($quota.spec).hard }}
{{- if hasKey $needs $name }}
{{- $used := include "sluice.quantity" (dig "status" "used" $name 0 $quota) }}
{{- if gt (addf $used (include "sluice.quantity" (get $needs $name))) (include "sluice.quantity" $hard | float64) }}true{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Requires the component's platform and node affinity. Its other labels are only preferred, because no node may have them yet.
       Takes the component's values. */}}
{{- define "sluice.imageCheckPlacement" -}}
{{- $selector := include "sluice.nodeSelector" . | fromYaml }}
{{- $affinity := pick ((.affinity).nodeAffinity | default dict) "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $expressions := list }}
{{- range $key, $value := omit $selector "kubernetes.io/os" "kubernetes.io/arch" }}
{{- $expressions = append $expressions (dict "key" $key "operator" "In" "values" (list $value)) }}
{{- end }}
{{- with $expressions }}
{{- $term := dict "weight" 100 "preference" (dict "matchExpressions" .) }}
{{- $_ := set $affinity "preferredDuringSchedulingIgnoredDuringExecution" (list $term) }}
{{- end -}}
nodeSelector: {{- pick $selector "kubernetes.io/os" "kubernetes.io/arch" | toYaml | nindent 2 }}
{{- with $affinity }}
affinity:
  nodeAffinity: {{- toYaml . | nindent 4 }}
{{- end }}
{{- end }}

{{- /* Tolerates cordons and the user's taints, but not a node that is down. Takes the component's values. */}}
{{- define "sluice.imageCheckTolerations" -}}
{{- $taints := .tolerations | default list }}
{{- range (lookup "v1" "Node" "" "").items }}
{{- $taints = concat $taints (dig "spec" "taints" list .) }}
{{- end }}
{{- $all := list (dict "operator" "Exists" "effect" "NoSchedule") }}
{{- range $taints }}
{{- if and .key (ne (.effect | default "") "NoSchedule") (not (hasPrefix "node.kubernetes.io/" .key)) }}
{{- $all = append $all (dict "key" .key "operator" "Exists") }}
{{- end }}
{{- end }}
{{- /* These match no taint. Without them, the API server would add tolerations for a node that is down. */}}
{{- range list "node.kubernetes.io/unreachable" "node.kubernetes.io/not-ready" }}
{{- $all = append $all (dict "key" . "operator" "Equal" "value" "never" "effect" "NoExecute") }}
{{- end }}
{{- uniq $all | toYaml }}
{{- end }}
