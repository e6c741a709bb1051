{{/*
Completes .Values, and prints nothing. Each file includes it first. Helm removes the default of a key that has only comments
under it, and --reuse-values omits the keys that the previous chart did not have.
*/}}
{{- define "coracle.completeValues" -}}
{{- range list "env" "storage" "service" "tls" "serviceAccountAuth" "provision" "dns" "backup" "monitoring" "networkPolicy" "recovery" }}
  {{- $_ := set $.Values . (get $.Values . | default dict) }}
{{- end }}
{{- $_ := set .Values "clusterDomain" (.Values.clusterDomain | default "cluster.local") }}
{{- $_ := merge .Values.storage (dict "size" "8Gi") }}
{{- $_ := merge .Values.serviceAccountAuth (dict "audience" "coracle") }}
{{- end }}

{{/* The start of every object's name. The default must stay, also in a subchart, because the volumes are named after it. */}}
{{- define "coracle.prefix" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{- define "coracle.scheme" -}}
{{ if .Values.tls.secret }}https{{ else }}http{{ end }}
{{- end }}
