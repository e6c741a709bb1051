{{- define "coracle.recoveryPod" -}}
{{ include "coracle.jobPod" . }}
  - {name: data, persistentVolumeClaim: {claimName: data-{{ .pod }}}}
# Helm 3 and Argo CD do not wait until the server has stopped. On its machine this rule waits, and elsewhere the volume's attachment does.
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels: {statefulset.kubernetes.io/pod-name: {{ .pod }}}
{{- if .backup }}
{{- $directory := required "recovery.backup needs backup.destination" .Values.backup.destination | trimSuffix "/" }}
initContainers:
  - name: download
    args: [copyto, --error-on-no-transfer, {{ print $directory (hasSuffix ":" $directory | ternary "" "/") .backup | quote }}, /scratch/backup.snap]
    {{- include "coracle.rclone" . | nindent 4 }}
{{- end }}
containers:
  - name: coracle
    image: {{ quote .Values.image }}
    args: {{ toJson .args }}
    resources: {{ toJson .Values.resources }}
    {{- include "coracle.restricted" . | nindent 4 }}
    volumeMounts:
      - {name: data, mountPath: /var/lib/coracle}
      - {name: scratch, mountPath: /scratch}
{{- end }}

{{- include "coracle.completeValues" . }}
{{- $name := include "coracle.prefix" . }}
{{- $recovery := .Values.recovery }}
{{- if $recovery.pod }}
{{- $data := .Values.env.CORACLE_DATA | default "/var/lib/coracle/data" }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}
{{- $pods = append $pods (printf "%s-%d" $name .) }}
{{- end }}
{{- if not (has $recovery.pod $pods) }}
{{- fail (printf "recovery.pod must be one of %s" (join ", " $pods)) }}
{{- end }}
{{- $args := list "recover" "--from" $data }}
{{- $target := list "--in-place" }}
{{- if $recovery.from }}
{{- $args = list "recover" "--from" $recovery.from }}
{{- $target = list "--data" $data }}
{{- else if $recovery.backup }}
{{- $args = list "snapshot" "restore" "/scratch/backup.snap" "--name" $recovery.pod }}
{{- $target = list "--in-place" "--replace" "--data" $data }}
{{- end }}
{{- if $recovery.dryRun }}
{{- $target = list "--trial" "--data" "/scratch/trial" }}
{{- $pods = list $recovery.pod }}
{{- end }}
{{- /* These Jobs use the servers' volumes, so they run on the servers' machines and as their user. */}}
{{- $servers := pick (.Values.serverPodSpec | default dict | deepCopy) "nodeSelector" "affinity" "tolerations" "securityContext" }}
{{- $_ := unset ($servers.affinity | default dict) "podAntiAffinity" }}
{{- $jobs := omit (.Values.jobPodSpec | default dict) "nodeName" "nodeSelector" "affinity" "securityContext" }}
{{- $overrides := list $jobs $servers }}
{{- if and $recovery.backup .Values.backup.serviceAccountName }}
{{- $overrides = append $overrides (pick .Values.backup "serviceAccountName") }}
{{- end }}
{{- range $pod := $pods }}
{{- $chosen := eq $pod $recovery.pod }}
{{- $command := $chosen | ternary (concat $args $target ($recovery.args | default list) (list "--output=table")) (list "reset" "--data" $data) }}
{{- $context := dict "Values" $.Values "Release" $.Release "pod" $pod "args" $command "backup" (and $chosen $recovery.backup) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ if $chosen }}{{ $name }}-recovery{{ else }}{{ $pod }}-reset{{ end }}
  labels: {{ include "coracle.withLabels" (list (include "coracle.jobLabels" $) (dict "coracle-recovery" $name)) }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    {{- if not $chosen }}
    # Nothing is moved aside unless the recovery has succeeded.
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- end }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 10800
  template:
    {{- include "coracle.jobTemplate" (concat (list $ (include "coracle.recoveryPod" $context)) $overrides) | nindent 4 }}
{{- end }}
{{- else if or $recovery.backup $recovery.dryRun }}
{{- fail "recovery.backup and recovery.dryRun need recovery.pod" }}
{{- end }}
