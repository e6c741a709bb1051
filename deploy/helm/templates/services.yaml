apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "coracle.labels" . }}
spec:
  selector: {{ include "coracle.labels" . }}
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
  name: {{ .Release.Name }}-peers
  labels: {{ include "coracle.labels" . }}
spec:
  clusterIP: None
  # Pods must find each other before they are ready, and operators must reach them without a leader.
  publishNotReadyAddresses: true
  selector: {{ include "coracle.labels" . }}
  ports:
    - {name: client, port: 7070, targetPort: client, appProtocol: tcp}
    - {name: peer, port: 7071, targetPort: peer, appProtocol: tcp}
    - {name: metrics, port: 7072, targetPort: metrics}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "coracle.labels" . }}
spec:
  podSelector:
    matchLabels: {{ include "coracle.labels" . }}
  ingress:
    - from: [{podSelector: {matchLabels: {{ include "coracle.labels" . }}}}]
    - from: [{podSelector: {matchLabels: {{ include "coracle.jobLabels" . }}}}]
      ports: [{port: 7070}]
    - from: {{ toJson .Values.networkPolicy.from }}
      ports: [{port: 7070}, {port: 7072}, {port: 8600}, {port: 8600, protocol: UDP}]
{{- end }}
