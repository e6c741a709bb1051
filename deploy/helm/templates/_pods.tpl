{{/* The servers' only selector label. Selectors are immutable, so it must stay as in the released manifests. */}}
{{- define "coracle.labels" -}}
{app.kubernetes.io/name: {{ quote .Release.Name }}}
{{- end }}

{{/* Jobs must not match the servers' selector. */}}
{{- define "coracle.jobLabels" -}}
{app.kubernetes.io/name: {{ .Release.Name }}-job}
{{- end }}

{{- define "coracle.scheme" -}}
{{ if .Values.tls.secret }}https{{ else }}http{{ end }}
{{- end }}

{{/* The fields that all pods share. */}}
{{- define "coracle.pod" -}}
securityContext:
  runAsNonRoot: true
  {{- with .Values.user }}
  runAsUser: {{ int . }}
  runAsGroup: {{ int . }}
  fsGroup: {{ int . }}
  {{- end }}
  # Otherwise each start makes the node's key accessible to the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.podSpec }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "coracle.restricted" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The start of a Job's pod template. It ends inside `volumes`, so that the caller can add more. */}}
{{- define "coracle.jobPod" -}}
metadata:
  labels: {{ include "coracle.jobLabels" . }}
  annotations: {{ toJson .Values.podAnnotations }}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- include "coracle.pod" . | nindent 2 }}
  volumes:
    - {name: scratch, emptyDir: {}}
    {{- with .Values.tls.secret }}
    - name: ca
      secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
    {{- end }}
{{- end }}

{{/* A container that runs a command against the cluster. It ends inside `volumeMounts`. */}}
{{- define "coracle.client" -}}
image: {{ quote .Values.image }}
resources: {{ toJson .Values.jobResources }}
{{ include "coracle.restricted" . }}
env:
  - {name: CORACLE_URL, value: "{{ include "coracle.scheme" . }}://{{ .Release.Name }}:7070"}
  # This also waits for a sidecar proxy to start.
  - {name: CORACLE_TIMEOUT, value: 90s}
  - name: CORACLE_TOKEN
    valueFrom:
      secretKeyRef: {name: {{ coalesce .Values.jobSecret .Values.secret .Release.Name | quote }}, key: admin.token, optional: true}
  {{- if .Values.tls.secret }}
  - {name: CORACLE_CACERT, value: /etc/coracle-tls/ca.crt}
  {{- end }}
volumeMounts:
  - {name: scratch, mountPath: /scratch}
  {{- if .Values.tls.secret }}
  - {name: ca, mountPath: /etc/coracle-tls, readOnly: true}
  {{- end }}
{{- end }}

{{- define "coracle.rclone" -}}
image: {{ quote .Values.backup.image }}
resources: {{ toJson .Values.jobResources }}
{{ include "coracle.restricted" . }}
env: [{name: RCLONE_CONFIG, value: /dev/null}]
{{- with .Values.backup.secret }}
envFrom: [{secretRef: {name: {{ quote . }}}}]
{{- end }}
volumeMounts: [{name: scratch, mountPath: /scratch}]
{{- end }}
