{{- /* Takes the context, a container's name, and further arguments. */}}
{{- define "coracle.scaleDown" -}}
{{- $root := first . }}
{{- $command := list "cluster" "scale-down" (include "coracle.prefix" $root) (print "--replicas=" $root.Values.replicas) -}}
- name: {{ index . 1 }}
  args: {{ concat $command (slice . 2) | toJson }}
  {{- include "coracle.client" $root | nindent 2 }}
{{- end }}

{{- define "coracle.scaleDownPod" -}}
{{- $name := include "coracle.prefix" . }}
{{- include "coracle.jobPod" . }}
{{- if eq .hook "post-upgrade" }}
containers:
  {{- include "coracle.scaleDown" (list . "coracle" "--if-surplus") | nindent 2 }}
{{- else if eq .hook "post-rollback" }}
containers:
  {{- /* This is the host name of the pod with index 0, which only that pod can resolve. So the second attempt does nothing, and succeeds. */}}
  {{- include "coracle.scaleDown" (list . "coracle" "--if-surplus" (printf "--if-resolves=%s-cleanup-0" $name)) | nindent 2 }}
{{- else if and (eq .hook "pre-upgrade") .Values.requireHealthy (not .Values.manualRollout) }}
containers:
  {{- /* No pod exists after a recovery, or when Argo CD runs this hook before the installation. */}}
  {{- include "coracle.scaleDown" (list . "coracle" (printf "--if-resolves=%s-peers" $name)) | nindent 2 }}
{{- else }}
{{- /*
The cluster is contacted only if it shrinks, so that any other change can repair a cluster that is down. The installed release's ConfigMap
tells that. The first surplus pods' DNS names cover `kubectl scale` and releases without the ConfigMap, where the variable stays unexpanded
and does not resolve. DNS alone is not enough: a pending pod has no name, and a new pod's name may still be cached as missing.
*/}}
initContainers:
  {{- range list (int .Values.replicas) (add1 .Values.replicas) }}
  {{- include "coracle.scaleDown" (list $ (print "surplus-" .) "--if-surplus" (printf "--if-resolves=%s-%d.%s-peers" $name . $name)) | nindent 2 }}
  {{- end }}
containers:
  {{- include "coracle.scaleDown" (list . "coracle" "--if-surplus" (print "--if-resolves=$(ABOVE_" .Values.replicas ")")) | nindent 2 }}
    envFrom: [{configMapRef: {name: {{ $name }}-replicas, optional: true}}]
{{- end }}
{{- end }}

{{- include "coracle.completeValues" . }}
{{- if and .Values.upgradeHooks (not .Values.recovery.pod) }}
{{- $name := include "coracle.prefix" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-replicas
  labels: {{ include "coracle.jobLabels" . }}
# For the next release's hook: ABOVE_N resolves if there are more than N pods. Helm 3 would not remove a key that a failed upgrade added.
data:
  {{- range untilStep 1 (max 8 (add1 .Values.replicas) | int) 1 }}
  ABOVE_{{ . }}: {{ if ge . (int $.Values.replicas) }}{{ $name }}-{{ . }}.{{ end }}{{ $name }}-peers
  {{- end }}
{{- /* A removed pod that restarts before it is deleted joins again, so the command runs afterwards too. */}}
{{- $hooks := list "pre-upgrade" "pre-rollback" "post-upgrade" "post-rollback" }}
{{- /* A Job without a task could only block, for example if the same upgrade creates its service account. Argo CD looks nothing up. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and (le (int .spec.replicas) (int $.Values.replicas)) (not $.Values.requireHealthy) }}
{{- $hooks = without $hooks "pre-upgrade" }}
{{- end }}
{{- end }}
{{- range $hook := $hooks }}
{{- $isCleanup := eq $hook "post-rollback" }}
{{- $context := dict "Values" $.Values "Release" $.Release "hook" $hook "optionalSecrets" (ne $hook "post-upgrade") }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $isCleanup | ternary "cleanup" $hook }}
  labels: {{ include "coracle.jobLabels" $ }}
  annotations:
    helm.sh/hook: {{ $hook }}
    helm.sh/hook-delete-policy: before-hook-creation{{ if not $isCleanup }},hook-succeeded{{ end }}
spec:
  {{- if $isCleanup }}
  {{- include "coracle.attempts" $ | nindent 2 }}
  {{- else }}
  backoffLimit: 1
  # A pod that cannot start must neither block Argo CD, nor remove members long after Helm has given up.
  activeDeadlineSeconds: 600
  {{- end }}
  template:
    {{- include "coracle.jobTemplate" (list $ (include "coracle.scaleDownPod" $context) $.Values.jobPodSpec) | nindent 4 }}
{{- end }}
{{- end }}
