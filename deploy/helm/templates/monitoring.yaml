{{- include "coracle.completeValues" . }}
{{- $name := include "coracle.prefix" . }}
{{- if .Values.monitoring.serviceMonitor }}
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
