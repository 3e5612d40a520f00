{{- /* Fails a new StatefulSet whose volume claims could never be bound, which would otherwise end in a bare time-out.
       Without a cluster (helm template, Argo CD) `lookup` returns an empty map, and nothing is checked. */}}
{{- define "sluice.checkStorage" -}}
{{- $persistence := .Values.operator.persistence }}
{{- if and $persistence.enabled (not $persistence.storageClass) (not (lookup "apps/v1" "StatefulSet" .Release.Namespace "sluice-operator")) }}
{{- $classes := lookup "storage.k8s.io/v1" "StorageClass" "" "" }}
{{- $names := list }}
{{- $hasDefault := false }}
{{- range $classes.items }}
{{- $names = append $names .metadata.name }}
{{- $annotations := .metadata.annotations | default dict }}
{{- range list "storageclass.kubernetes.io/is-default-class" "storageclass.beta.kubernetes.io/is-default-class" }}
{{- $hasDefault = or $hasDefault (eq (get $annotations .) "true") }}
{{- end }}
{{- end }}
{{- if and $classes (not $hasDefault) }}
{{- /* Claims that an uninstall has left, and free volumes without a class, need no default class. */}}
{{- $missing := int .Values.operator.replicas }}
{{- range $number := until $missing }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-sluice-operator-%d" $number) }}
{{- if or (dig "spec" "volumeName" "" $claim) (dig "spec" "storageClassName" "" $claim) }}
{{- $missing = sub $missing 1 }}
{{- end }}
{{- end }}
{{- range (lookup "v1" "PersistentVolume" "" "").items }}
{{- if and (not .spec.storageClassName) (has (dig "status" "phase" "Pending" .) (list "Pending" "Available")) }}
{{- $missing = sub $missing 1 }}
{{- end }}
{{- end }}
{{- if gt (int $missing) 0 }}
{{- fail (printf "the cluster has no default StorageClass, so the operator's volume cannot be provisioned. A single replica needs none: add --set operator.persistence.enabled=false. For a volume, add --set operator.persistence.storageClass=NAME (classes in this cluster: %s), or --set operator.persistence.storageClass=- if you create the volume by hand" (join ", " $names | default "none")) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Fails an upgrade that gives up a volume whose contents have no checkpoint. A StatefulSet without a ready pod may have no contents. */}}
{{- define "sluice.checkCheckpoint" -}}
{{- if eq (include "sluice.operatorKind" .) "Deployment" }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace "sluice-operator" }}
{{- if and ($set.spec).volumeClaimTemplates ($set.status).readyReplicas (not (lookup "v1" "Secret" .Release.Namespace "sluice-checkpoint")) }}
{{- fail "the running operator has saved no checkpoint, so it would lose its state with its volume. First upgrade to this chart with operator.persistence.enabled=true, and then set it to false. Three replicas, and a state above the size limit, need their volumes" }}
{{- end }}
{{- end }}
{{- end }}
