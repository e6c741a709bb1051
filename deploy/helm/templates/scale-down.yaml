{{- if and .Values.upgradeHooks (not .Values.recovery.pod) }}
{{- /* A removed pod that restarts before it is deleted joins again, so the command runs twice. */}}
{{- range $when := list "pre-upgrade" "pre-rollback" "post-upgrade" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $.Release.Name }}-{{ $when }}
  labels: {{ include "coracle.jobLabels" $ }}
  annotations:
    helm.sh/hook: {{ $when }}{{ if eq $when "post-upgrade" }},post-rollback{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 1
  template:
    {{- include "coracle.jobPod" $ | nindent 4 }}
      containers:
        - name: coracle
          args:
            - cluster
            - scale-down
            - {{ $.Release.Name }}
            - --replicas={{ $.Values.replicas }}
            {{- if eq $when "pre-rollback" }}
            # A failed upgrade leaves a member down.
            - --if-surplus
            {{- end }}
            {{- if ne $when "post-upgrade" }}
            # No pod exists after a recovery, or when Argo CD runs this hook before the installation.
            - --if-resolves={{ $.Release.Name }}-peers
            {{- end }}
          {{- include "coracle.client" $ | nindent 10 }}
{{- end }}
{{- end }}
