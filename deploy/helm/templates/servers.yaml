{{- if lt (int .Values.replicas) (int .Values.initialMembers) }}
{{- fail "replicas is less than initialMembers: lower initialMembers for a new cluster, or set it to 0 for an existing one" }}
{{- else if and (eq (int .Values.initialMembers) 1) (gt (int .Values.replicas) 1) }}
{{- fail "a single initial member could bootstrap again after losing its volume: set initialMembers to 0 for an existing cluster, or to 3" }}
{{- end -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "coracle.labels" . }}
spec:
  maxUnavailable: {{ eq (int .Values.replicas) 2 | ternary 0 1 }}
  selector:
    matchLabels: {{ include "coracle.labels" . }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "coracle.labels" . }}
spec:
  replicas: {{ if .Values.recovery.pod }}0{{ else }}{{ .Values.replicas }}{{ end }}
  serviceName: {{ .Release.Name }}-peers
  # The first pod cannot become ready alone. An update still replaces one pod at a time, even while another is down.
  podManagementPolicy: Parallel
  {{- if .Values.manualRollout }}
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  {{- end }}
  # With Parallel, some Kubernetes versions ignore this in a rollout. CORACLE_SHUTDOWN_DELAY does not depend on it.
  minReadySeconds: 5
  selector:
    matchLabels: {{ include "coracle.labels" . }}
  template:
    metadata:
      labels: {{ include "coracle.labels" . }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      automountServiceAccountToken: {{ not (empty .Values.serviceAccountAuth.issuer) }}
      # Longer than CORACLE_SHUTDOWN_DELAY plus CORACLE_SHUTDOWN_GRACE.
      terminationGracePeriodSeconds: 60
      {{- include "coracle.pod" . | nindent 6 }}
      {{- if .Values.antiAffinity }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ include "coracle.labels" . }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {{ include "coracle.labels" . }}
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
              value: {{ .Release.Name }}-peers.$(POD_NAMESPACE).svc
            {{- range $name, $value := mergeOverwrite (include "coracle.settings" . | fromYaml) .Values.env }}
            - name: {{ $name }}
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
            {{- toYaml .Values.resources | nindent 12 }}
          {{- include "coracle.restricted" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/coracle}
            - {name: secrets, mountPath: /etc/coracle, readOnly: true}
            {{- if .Values.tls.secret }}
            - {name: tls, mountPath: /etc/coracle-tls, readOnly: true}
            {{- end }}
      volumes:
        # Optional, so that a cluster bootstrapped without this Secret keeps running. Any other cluster requires it. The mode is 0440.
        - name: secrets
          secret: {secretName: {{ .Values.secret | default .Release.Name | quote }}, optional: true, defaultMode: 288}
        {{- with .Values.tls.secret }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
  # Cannot be changed in place: see "Upgrade and scale" in docs/operations/kubernetes.md.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
