{{- /* Before an upgrade changes anything, a Job starts each new image. Argo CD runs these hooks before every sync.
       A rollback runs none. */}}
{{- $isEnabled := dig "checkImages" true (.Values.upgrade | default dict) }}
{{- range $component := ternary (list "operator" "agent") list $isEnabled }}
{{- $values := get $.Values $component }}
{{- $image := include "sluice.image" (dict "root" $ "program" (printf "sluice-%s" $component) "values" $values) }}
{{- $running := include "sluice.runningPod" (list $ $component) | fromYaml }}
{{- $resources := include "sluice.imageCheckResources" (list $ $values) | fromYaml }}
{{- $isNeeded := true }}
{{- if include "sluice.seesCluster" $ }}
{{- $isNeeded = and $running (include "sluice.changesImage" (list $ $running $image)) (not (include "sluice.exceedsQuota" (list $ $resources))) }}
{{- end }}
{{- if $isNeeded }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "sluice.fullname" $ }}-check-{{ $component }}-image
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "sluice.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
spec:
  # Another node may admit a pod that a kubelet has rejected.
  backoffLimit: 2
  # A kubelet retries a pull forever. This ends the Job before Helm's default timeout.
  activeDeadlineSeconds: 270
  # A tool that ignores hooks could not apply another image to a Job that stays.
  ttlSecondsAfterFinished: 300
  template:
    metadata:
      labels: {{- include "sluice.podLabels" (dict "root" $ "component" "image-check" "values" $values) | nindent 8 }}
      {{- /* A sidecar would keep the Job running. */}}
      {{- $noSidecars := dict "sidecar.istio.io/inject" "false" "linkerd.io/inject" "disabled" }}
      annotations: {{- merge $noSidecars ($values.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      {{- /* Admission and the registry must treat this pod like the running one. Argo CD's first sync has no account yet. */}}
      {{- with pick $running "serviceAccountName" "hostNetwork" "priorityClassName" }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- with $.Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- $security := include "sluice.securityContext" (list (include "sluice.restrictedContainer" $) $.Values.operator.securityContext) }}
      {{- if and $running (eq $component "agent") }}
      {{- $security = include "sluice.securityContext" (list (include "sluice.agentContainer" $) $values.securityContext) }}
      securityContext: {{- $values.podSecurityContext | default dict | toYaml | nindent 8 }}
      {{- else }}
      securityContext:
        {{- include "sluice.securityContext" (list (include "sluice.operatorPod" $) $.Values.operator.podSecurityContext) | nindent 8 }}
      {{- end }}
      containers:
      - name: {{ $component }}
        {{- $image | nindent 8 }}
        args: [--version]
        securityContext: {{- $security | nindent 10 }}
        resources: {{- toYaml $resources | nindent 10 }}
      {{- include "sluice.imageCheckPlacement" $values | nindent 6 }}
      tolerations: {{- include "sluice.imageCheckTolerations" $values | nindent 6 }}
{{- end }}
{{- end }}
