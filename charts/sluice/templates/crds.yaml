{{- if .Values.crds.install }}
{{- /* Without a cluster, Helm assumes version 1.N.0 and knows no kinds. */}}
{{- $version := .Capabilities.KubeVersion.Version }}
{{- $isKnown := or (.Capabilities.APIVersions.Has "apps/v1/DaemonSet") (not (hasSuffix ".0" $version)) }}
{{- if and $isKnown (semverCompare "<1.33.0-0" $version) }}
{{- fail (printf "Kubernetes %s is too old for Sluice's CRDs: upgrade the cluster to 1.33 or later" $version) }}
{{- end }}
{{- range $path, $_ := .Files.Glob "files/crds/*.yaml" }}
{{- $crd := $.Files.Get $path | fromYaml }}
{{- if $.Values.crds.keep }}
{{- $_ := set $crd.metadata "annotations" (merge (dict "helm.sh/resource-policy" "keep") ($crd.metadata.annotations | default dict)) }}
{{- end }}
{{- if include "sluice.isAbandoned" (list $ (lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" $crd.metadata.name)) }}
{{- /* Helm refuses an object of another release, but not as a hook. This one makes it ours, and Helm never deletes a CRD hook. */}}
{{- $owner := dict "meta.helm.sh/release-name" $.Release.Name "meta.helm.sh/release-namespace" $.Release.Namespace }}
{{- $_ := set $crd.metadata "annotations" (merge (dict "helm.sh/hook" "pre-install,pre-upgrade") $owner ($crd.metadata.annotations | default dict)) }}
{{- $_ := set $crd.metadata "labels" (merge (dict "app.kubernetes.io/managed-by" "Helm") ($crd.metadata.labels | default dict)) }}
{{- end }}
---
{{ $crd | toYaml }}
{{- end }}
{{- end }}
