{{- include "coracle.completeValues" . }}
{{- $name := include "coracle.prefix" . }}
{{- $mounts := dict }}
{{- with .Values.volumeMounts }}
{{- $mounts = dict "containers" (list (dict "name" "coracle" "volumeMounts" .)) }}
{{- end }}
{{- if lt (int .Values.replicas) (int .Values.initialMembers) }}
{{- fail "replicas is less than initialMembers: lower initialMembers for a new cluster, or set it to 0 for an existing one" }}
{{- else if and (eq (int .Values.initialMembers) 1) (gt (int .Values.replicas) 1) }}
{{- fail "a single initial member could bootstrap again after losing its volume: set initialMembers to 0 for an existing cluster, or to 3" }}
{{- end -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ quote $name }}
  labels: {{ include "coracle.serverLabels" . }}
spec:
  maxUnavailable: {{ eq (int .Values.replicas) 2 | ternary 0 1 }}
  selector:
    matchLabels: {{ include "coracle.serverLabels" . }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
  labels: {{ include "coracle.serverLabels" . }}
spec:
  replicas: {{ if .Values.recovery.pod }}0{{ else }}{{ .Values.replicas }}{{ end }}
  serviceName: {{ $name }}-peers
  # The first pod cannot become ready alone. An update still replaces one pod at a time, even while another is down.
  podManagementPolicy: Parallel
  {{- if .Values.manualRollout }}
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  {{- else }}
  # This is the default. Server-side apply can later remove only the fields that it has set.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  {{- end }}
  # With Parallel, some Kubernetes versions ignore this in a rollout. CORACLE_SHUTDOWN_DELAY does not depend on it.
  minReadySeconds: 5
  selector:
    matchLabels: {{ include "coracle.serverLabels" . }}
  template:
    metadata:
      labels: {{ include "coracle.withLabels" (list (include "coracle.serverLabels" .) .Values.podLabels) }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "coracle.mergedPodSpec" (list (include "coracle.serverPod" .) $mounts .Values.podSpec .Values.serverPodSpec) | nindent 6 }}
  # Cannot be changed in place: see "Enlarge the volumes" in docs/operations/kubernetes.md.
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
