{{- include "coracle.completeValues" . }}
{{- $name := include "coracle.prefix" . }}
{{- if .Values.monitoring.serviceMonitor }}
{{- $secret := printf "%s-metrics" $name }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace $secret }}
---
# With this token, Prometheus sees the names of queues and topics. It allows nothing else.
apiVersion: v1
kind: Secret
metadata:
  name: {{ quote $secret }}
data:
  token: {{ dig "data" "token" (randAlphaNum 43 | b64enc) $existing | quote }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ quote $name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  selector:
    matchLabels: {{ include "coracle.serverLabels" . }}
  endpoints:
    - port: metrics
      interval: 15s
      authorization: {credentials: {name: {{ quote $secret }}, key: token}}
      relabelings:
        # The dashboard selects a cluster by its job, and the rules look for "coracle" in it.
        - {action: replace, targetLabel: job, replacement: coracle/{{ .Release.Namespace }}/{{ $name }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ quote $name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  {{- .Files.Get "alerts.yml" | required "the chart's file alerts.yml is missing" | nindent 2 }}
{{- end }}
