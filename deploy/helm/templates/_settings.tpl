{{/* The servers' settings. None depends on `replicas`, so scaling restarts no pod. */}}
{{- define "coracle.settings" -}}
{{- $name := include "coracle.prefix" . }}
{{- $scheme := include "coracle.scheme" . }}
{{- $url := printf "%s://$(POD_NAME).$(PEERS).%s:7070" $scheme .Values.clusterDomain }}
{{- $members := list }}
{{- range until (int .Values.initialMembers) }}
{{- $members = append $members (printf "%s-%d=%s-%d.$(PEERS):7071" $name . $name .) }}
{{- end }}
CORACLE_NAME: $(POD_NAME)
CORACLE_ADVERTISE_PEER: $(POD_NAME).$(PEERS):7071
CORACLE_ADVERTISE_URL: {{ $url }}
{{- with $members }}
CORACLE_INITIAL_CLUSTER: {{ join "," . }}
{{- end }}
CORACLE_JOIN: {{ $scheme }}://$(PEERS).{{ .Values.clusterDomain }}:7070
CORACLE_AUTO_REPLACE: {{ not (empty .Values.autoReplace) }}
CORACLE_ALLOWED_HOST: {{ $name }},{{ $name }}-peers,{{ $name }}.$(POD_NAMESPACE),*.$(POD_NAMESPACE).svc,*.$(POD_NAMESPACE).svc.{{ .Values.clusterDomain }}
CORACLE_ADMIN_TOKEN_FILE: /etc/coracle/admin.token
CORACLE_DEFAULT_PEER_SECRET_FILE: /etc/coracle/peer.secret
# A terminating pod receives requests until every proxy has removed it.
CORACLE_SHUTDOWN_DELAY: 5s
CORACLE_SHUTDOWN_GRACE: 10s
CORACLE_LOG_FORMAT: json
{{- if .Values.tls.secret }}
CORACLE_TLS_CERT: /etc/coracle-tls/tls.crt
CORACLE_TLS_KEY: /etc/coracle-tls/tls.key
CORACLE_JOIN_CA: /etc/coracle-tls/ca.crt
# For commands in the pod. Its full name is in /etc/hosts, so they need no DNS.
CORACLE_URL: {{ $url }}
CORACLE_CACERT: /etc/coracle-tls/ca.crt
CORACLE_TOKEN_FILE: /etc/coracle/admin.token
{{- end }}
{{- if .Values.monitoring.serviceMonitor }}
CORACLE_METRICS_TOKEN_FILE: /etc/coracle-metrics/token
{{- end }}
{{- with .Values.dns.role }}
CORACLE_DNS_LISTEN: 0.0.0.0:8600
CORACLE_DNS_ROLE: {{ quote . }}
{{- end }}
{{- with .Values.serviceAccountAuth.issuer }}
CORACLE_JWT_ISSUER: {{ quote . }}
CORACLE_JWT_AUDIENCE: {{ quote $.Values.serviceAccountAuth.audience }}
CORACLE_JWT_KEYS: https://kubernetes.default.svc/openid/v1/jwks
CORACLE_JWT_KEYS_CA: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
CORACLE_JWT_KEYS_TOKEN_FILE: /var/run/secrets/kubernetes.io/serviceaccount/token
{{- end }}
{{- end }}
