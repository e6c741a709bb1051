{{- define "coracle.provisionPod" -}}
{{ include "coracle.jobPod" . }}
  - {name: provision, configMap: {name: {{ include "coracle.prefix" . }}-provision}}
  {{- with .Values.provision.secret }}
  - {name: provision-secrets, secret: {secretName: {{ quote . }}, defaultMode: 288, optional: {{ $.optionalSecrets }}}}
  {{- end }}
containers:
  - name: coracle
    args: [apply, -f, "/provision/{{ .file }}"]
    {{- include "coracle.client" . | nindent 4 }}
      - {name: provision, mountPath: /provision, readOnly: true}
      {{- if .Values.provision.secret }}
      - {name: provision-secrets, mountPath: /secrets, readOnly: true}
      {{- end }}
{{- end }}

{{- include "coracle.completeValues" . }}
{{- $name := include "coracle.prefix" . }}
{{- if and .Values.provision.file (not .Values.recovery.pod) -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-provision
  labels: {{ include "coracle.jobLabels" . }}
data:
  coracle.toml: {{ toJson .Values.provision.file }}
  # `apply` rejects the whole file if one limit is too low. A rollback could only lower those of versioning, so it omits them.
  {{- $tables := `(?m)^[ \t]*\[(%s)[.\]].*(\n[ \t]*([^\[ \t\n].*)?$)*` }}
  {{- $rollback := regexReplaceAll (printf $tables "versioning") .Values.provision.file "" }}
  rollback-0.toml: {{ toJson $rollback }}
  # The second attempt also omits the other objects that stored messages or a past time can make invalid.
  rollback-1.toml: {{ regexReplaceAll (printf $tables "queues|topics|schedules") $rollback "" | toJson }}
{{- range $isRollback := list false (regexMatch `(?m)^\s*[^#\s]` $rollback) | uniq }}
{{- $file := $isRollback | ternary "rollback-$(JOB_COMPLETION_INDEX).toml" "coracle.toml" }}
{{- $context := dict "Values" $.Values "Release" $.Release "file" $file "optionalSecrets" $isRollback }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $isRollback | ternary "reapply" "provision" }}
  labels: {{ include "coracle.jobLabels" $ }}
  annotations:
    helm.sh/hook: {{ $isRollback | ternary "post-rollback" "post-install,post-upgrade" }}
spec:
  {{- if $isRollback }}
  {{- include "coracle.attempts" $ | nindent 2 }}
  {{- else }}
  backoffLimit: 2
  activeDeadlineSeconds: 1800
  {{- end }}
  template:
    {{- include "coracle.jobTemplate" (list $ (include "coracle.provisionPod" $context) $.Values.jobPodSpec) | nindent 4 }}
{{- end }}
{{- end }}
