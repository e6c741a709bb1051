{{- define "coracle.provisionPod" -}}
{{ include "coracle.jobPod" . }}
  - name: provision
    configMap:
      name: {{ include "coracle.prefix" . }}-provision
      {{- if .isRollback }}
      # The second attempt succeeds even if the cluster is down or the file cannot be parsed.
      items: [{key: coracle.toml, path: attempt-0.toml}, {key: empty.toml, path: attempt-1.toml}]
      {{- end }}
  {{- with .Values.provision.secret }}
  - {name: provision-secrets, secret: {secretName: {{ quote . }}, defaultMode: 288, optional: {{ $.isRollback }}}}
  {{- end }}
containers:
  - name: coracle
    args: [apply, -f, "/provision/{{ .isRollback | ternary "attempt-$(JOB_COMPLETION_INDEX)" "coracle" }}.toml"]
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
  empty.toml: ""
{{- range $isRollback := list false true }}
{{- $context := dict "Values" $.Values "Release" $.Release "isRollback" $isRollback "optionalSecrets" $isRollback }}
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
