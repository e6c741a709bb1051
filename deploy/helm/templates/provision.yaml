{{- if and .Values.provision.file (not .Values.recovery.pod) -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-provision
  labels: {{ include "coracle.jobLabels" . }}
data:
  coracle.toml: {{ toJson .Values.provision.file }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-provision
  labels: {{ include "coracle.jobLabels" . }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
spec:
  backoffLimit: 2
  template:
    {{- include "coracle.jobPod" . | nindent 4 }}
        - {name: file, configMap: {name: {{ .Release.Name }}-provision}}
        {{- with .Values.provision.secret }}
        - {name: secrets, secret: {secretName: {{ quote . }}, defaultMode: 288}}
        {{- end }}
      containers:
        - name: coracle
          args: [apply, -f, /provision/coracle.toml]
          {{- include "coracle.client" . | nindent 10 }}
            - {name: file, mountPath: /provision, readOnly: true}
            {{- if .Values.provision.secret }}
            - {name: secrets, mountPath: /secrets, readOnly: true}
            {{- end }}
{{- end }}
