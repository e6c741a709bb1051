{{- include "coracle.completeValues" . }}
{{- $name := include "coracle.prefix" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ quote $name }}
  labels: {{ include "coracle.withLabels" (list (include "coracle.serverLabels" .) .Values.service.labels) }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- with .Values.service.type }}
  type: {{ . }}
  {{- end }}
  selector: {{ include "coracle.serverLabels" . }}
  ports:
    # With `tcp`, a service mesh neither retries requests nor times out streams.
    - {name: client, port: 7070, targetPort: client, appProtocol: tcp}
    {{- if .Values.dns.role }}
    - {name: dns, port: 53, targetPort: 8600, protocol: UDP}
    - {name: dns-tcp, port: 53, targetPort: 8600, protocol: TCP}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  labels: {{ include "coracle.serverLabels" . }}
spec:
  clusterIP: None
  # Pods must find each other before they are ready, and operators must reach them without a leader.
  publishNotReadyAddresses: true
  selector: {{ include "coracle.serverLabels" . }}
  ports:
    - {name: client, port: 7070, targetPort: client, appProtocol: tcp}
    - {name: peer, port: 7071, targetPort: peer, appProtocol: tcp}
    - {name: metrics, port: 7072, targetPort: metrics}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ quote $name }}
  labels: {{ include "coracle.serverLabels" . }}
spec:
  podSelector:
    matchLabels: {{ include "coracle.serverLabels" . }}
  ingress:
    - from: [{podSelector: {matchLabels: {{ include "coracle.serverLabels" . }}}}]
    - from: [{podSelector: {matchLabels: {{ include "coracle.jobLabels" . }}}}]
      ports: [{port: 7070}]
    - from: {{ toJson .Values.networkPolicy.from }}
      ports: [{port: 7070}, {port: 7072}, {port: 8600}, {port: 8600, protocol: UDP}]
{{- end }}
