{{- define "coracle.backupPod" -}}
{{ include "coracle.jobPod" . }}
initContainers:
  - name: save
    args: [snapshot, save, /scratch/]
    {{- include "coracle.client" . | nindent 4 }}
containers:
  - name: upload
    args: [copy, --verbose, --no-traverse, /scratch, {{ quote .Values.backup.destination }}]
    {{- include "coracle.rclone" . | nindent 4 }}
{{- end }}

{{- include "coracle.completeValues" . }}
{{- $name := include "coracle.prefix" . }}
{{- if .Values.backup.destination -}}
{{- $account := and .Values.backup.serviceAccountName (pick .Values.backup "serviceAccountName") }}
{{- if not (contains ":" .Values.backup.destination) }}
{{- fail "backup.destination must be REMOTE:PATH, because a local directory is deleted with its pod" }}
{{- end -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels: {{ include "coracle.jobLabels" . }}
spec:
  schedule: {{ required "backup.schedule is empty" .Values.backup.schedule | quote }}
  suspend: {{ not (empty .Values.recovery.pod) }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A Job that hangs would block all later ones.
      activeDeadlineSeconds: 10800
      template:
        {{- include "coracle.jobTemplate" (list . (include "coracle.backupPod" .) .Values.jobPodSpec $account) | nindent 8 }}
{{- end }}
