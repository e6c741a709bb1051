{{- if .Values.backup.destination -}}
{{- if not (contains ":" .Values.backup.destination) }}
{{- fail "backup.destination must be REMOTE:PATH, because a local directory is deleted with its pod" }}
{{- end -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
  labels: {{ include "coracle.jobLabels" . }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  suspend: {{ not (empty .Values.recovery.pod) }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A Job that hangs would block all later ones.
      activeDeadlineSeconds: 10800
      template:
        {{- include "coracle.jobPod" . | nindent 8 }}
          initContainers:
            - name: save
              args: [snapshot, save, /scratch/]
              {{- include "coracle.client" . | nindent 14 }}
          containers:
            - name: upload
              args: [copy, --verbose, --no-traverse, /scratch, {{ quote .Values.backup.destination }}]
              {{- include "coracle.rclone" . | nindent 14 }}
{{- end }}
