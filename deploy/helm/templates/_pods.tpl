{{/* The servers' only selector label. Selectors are immutable, so it must stay as in the released manifests. */}}
{{- define "coracle.serverLabels" -}}
{app.kubernetes.io/name: {{ include "coracle.prefix" . | quote }}}
{{- end }}

{{/* Jobs must not match the servers' selector. */}}
{{- define "coracle.jobLabels" -}}
{app.kubernetes.io/name: {{ include "coracle.prefix" . }}-job}
{{- end }}

{{/* Takes the chart's labels as text, followed by maps of further labels, and prints all of them. */}}
{{- define "coracle.withLabels" -}}
{{- $labels := fromYaml (first .) }}
{{- range compact (rest .) }}
  {{- if hasKey . "app.kubernetes.io/name" }}
    {{- fail "the label app.kubernetes.io/name cannot be set, because the chart's selectors use it" }}
  {{- end }}
  {{- include "coracle.merge" (list $labels .) }}
{{- end }}
{{- empty (compact (rest .)) | ternary (first .) (toJson $labels) }}
{{- end }}

{{- define "coracle.podSecurity" -}}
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
{{- end }}

{{- define "coracle.restricted" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
