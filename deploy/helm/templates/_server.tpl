{{/* The servers' pod spec, before the values are merged into it. */}}
{{- define "coracle.serverPod" -}}
{{- $name := include "coracle.prefix" . -}}
automountServiceAccountToken: {{ not (empty .Values.serviceAccountAuth.issuer) }}
# Longer than CORACLE_SHUTDOWN_DELAY plus CORACLE_SHUTDOWN_GRACE.
terminationGracePeriodSeconds: 60
{{ include "coracle.podSecurity" . }}
{{- if .Values.antiAffinity }}
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels: {{ include "coracle.serverLabels" . }}
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: topology.kubernetes.io/zone
          labelSelector:
            matchLabels: {{ include "coracle.serverLabels" . }}
{{- end }}
containers:
  - name: coracle
    image: {{ quote .Values.image }}
    args: [serve]
    env:
      - name: POD_NAME
        valueFrom: {fieldRef: {fieldPath: metadata.name}}
      - name: POD_NAMESPACE
        valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
      - name: PEERS
        value: {{ $name }}-peers.$(POD_NAMESPACE).svc
      {{- range $variable, $value := mergeOverwrite (include "coracle.settings" . | fromYaml) .Values.env }}
      - name: {{ $variable }}
        value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
      {{- end }}
    ports:
      - {name: client, containerPort: 7070}
      - {name: peer, containerPort: 7071}
      - {name: metrics, containerPort: 7072}
    # The metrics port responds while the node loads its data or waits to join.
    startupProbe:
      httpGet: {path: /livez, port: metrics}
      periodSeconds: 2
      timeoutSeconds: 2
      failureThreshold: 60
    # Liveness does not require a leader, because a restart cannot restore a lost majority.
    livenessProbe:
      httpGet: {path: /livez, port: metrics}
      periodSeconds: 10
      timeoutSeconds: 5
      failureThreshold: 6
    # An election ends before this probe fails three times. Disk space is excluded and has an alert instead: disks fill
    # on all pods at once, and freeing space requires the Service.
    readinessProbe:
      httpGet: {path: "/readyz?exclude=space", port: metrics}
      periodSeconds: 2
      timeoutSeconds: 3
      failureThreshold: 3
    resources:
      {{- toYaml .Values.resources | nindent 6 }}
    {{- include "coracle.restricted" . | nindent 4 }}
    volumeMounts:
      - {name: data, mountPath: /var/lib/coracle}
      - {name: secrets, mountPath: /etc/coracle, readOnly: true}
      {{- if .Values.tls.secret }}
      - {name: tls, mountPath: /etc/coracle-tls, readOnly: true}
      {{- end }}
      {{- if .Values.monitoring.serviceMonitor }}
      - {name: metrics-token, mountPath: /etc/coracle-metrics, readOnly: true}
      {{- end }}
volumes:
  # Optional, so that a cluster bootstrapped without this Secret keeps running. Any other cluster requires it. The mode is 0440.
  - name: secrets
    secret: {secretName: {{ .Values.secret | default $name | quote }}, optional: true, defaultMode: 288}
  {{- with .Values.tls.secret }}
  - name: tls
    secret: {secretName: {{ quote . }}, defaultMode: 288}
  {{- end }}
  {{- if .Values.monitoring.serviceMonitor }}
  - name: metrics-token
    secret: {secretName: {{ $name }}-metrics, optional: true, defaultMode: 288}
  {{- end }}
{{- end }}
