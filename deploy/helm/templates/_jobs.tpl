{{/* The start of a Job's pod spec. It ends inside `volumes`, so that the caller can add more. */}}
{{- define "coracle.jobPod" -}}
restartPolicy: Never
automountServiceAccountToken: false
{{ include "coracle.podSecurity" . }}
volumes:
  - {name: scratch, emptyDir: {}}
  {{- with .Values.tls.secret }}
  - name: ca
    secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}], optional: {{ not (empty $.optionalSecrets) }}}
  {{- end }}
{{- end }}

{{/* Takes the context, a pod's spec as text, and the maps to merge after `podSpec`. Prints a Job's pod template. */}}
{{- define "coracle.jobTemplate" -}}
{{- $values := (first .).Values }}
{{- $spec := index . 1 }}
{{- /* With these fields, a Job would never end, or would find no machine beside the servers. */}}
{{- $shared := omit ($values.podSpec | default dict | deepCopy) "containers" "restartPolicy" "topologySpreadConstraints" }}
{{- $_ := unset ($shared.affinity | default dict) "podAntiAffinity" }}
{{- /* An init container that mounts a volume of the servers is meant for them. */}}
{{- $volumes := list }}
{{- range concat (list (fromYaml $spec) $shared) (slice . 2) | compact }}
  {{- range .volumes }}{{ $volumes = append $volumes .name }}{{ end }}
{{- end }}
{{- range $container := $shared.initContainers }}
  {{- range .volumeMounts }}
    {{- if not (has .name $volumes) }}
      {{- $_ := set $shared "initContainers" (without $shared.initContainers $container) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- /* The Jobs' containers differ. One without an image changes the container with its name, in the Jobs that have it. */}}
{{- $overrides := slice . 2 | compact | deepCopy }}
{{- range $field := list "containers" "initContainers" }}
  {{- $names := list }}
  {{- range $layer := concat (list (fromYaml $spec) $shared) $overrides }}
    {{- range get $layer $field | default list }}
      {{- if or .image (has .name $names) }}
        {{- $names = append $names .name }}
      {{- else if regexMatch `^(coracle|save|upload|download|surplus-\d+)$` (toString .name) }}
        {{- $_ := set $layer $field (without (get $layer $field) .) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $annotations := $values.podAnnotations | default dict | deepCopy }}
{{- include "coracle.merge" (list $annotations $values.jobPodAnnotations) -}}
metadata:
  labels: {{ include "coracle.withLabels" (list (include "coracle.jobLabels" (first .)) $values.podLabels $values.jobPodLabels) }}
  annotations: {{ toJson $annotations }}
spec:
  {{- include "coracle.mergedPodSpec" (concat (list $spec $shared) $overrides) | nindent 2 }}
{{- end }}

{{/*
The fields of a Job whose pods run in the order of their index, until one succeeds. A failed hook leaves a rollback pending and blocks
all upgrades, and the image has no shell to ignore an exit code. So the second attempt does nothing, and the first pod stays for its log.
The last index is a spare, because a Job fails once all indexes have finished and one has failed.
*/}}
{{- define "coracle.attempts" -}}
completionMode: Indexed
parallelism: 1
activeDeadlineSeconds: 600
{{- if semverCompare ">=1.31-0" .Capabilities.KubeVersion.Version }}
completions: 3
backoffLimitPerIndex: 0
successPolicy: {rules: [{succeededCount: 1}]}
{{- else }}
completions: 1
backoffLimit: 1
{{- end }}
{{- end }}

{{/* A container that runs a command against the cluster. It ends inside `volumeMounts`. */}}
{{- define "coracle.client" -}}
{{- $name := include "coracle.prefix" . -}}
image: {{ quote .Values.image }}
resources: {{ toJson .Values.jobResources }}
{{ include "coracle.restricted" . }}
env:
  - {name: CORACLE_URL, value: "{{ include "coracle.scheme" . }}://{{ $name }}:7070"}
  # This also waits for a sidecar proxy to start.
  - {name: CORACLE_TIMEOUT, value: 90s}
  - name: CORACLE_TOKEN
    valueFrom:
      secretKeyRef: {name: {{ coalesce .Values.jobSecret .Values.secret $name | quote }}, key: admin.token, optional: true}
  {{- if .isRollback }}
  # Stored data can make an object of an earlier file invalid. The 0.1.4 image would reject the flag, but ignores the variable.
  - {name: CORACLE_APPLY_BEST_EFFORT, value: "true"}
  {{- end }}
  {{- if .Values.tls.secret }}
  - {name: CORACLE_CACERT, value: /etc/coracle-tls/ca.crt}
  {{- end }}
volumeMounts:
  - {name: scratch, mountPath: /scratch}
  {{- if .Values.tls.secret }}
  - {name: ca, mountPath: /etc/coracle-tls, readOnly: true}
  {{- end }}
{{- end }}

{{- define "coracle.rclone" -}}
image: {{ required "backup.image is empty" .Values.backup.image | quote }}
resources: {{ toJson .Values.jobResources }}
{{ include "coracle.restricted" . }}
env:
  - {name: RCLONE_CONFIG, value: /dev/null}
  # Otherwise an upload needs the permission to create the bucket.
  - {name: RCLONE_S3_NO_CHECK_BUCKET, value: "true"}
  - {name: RCLONE_GCS_NO_CHECK_BUCKET, value: "true"}
  - {name: RCLONE_AZUREBLOB_NO_CHECK_CONTAINER, value: "true"}
{{- with .Values.backup.secret }}
envFrom: [{secretRef: {name: {{ quote . }}}}]
{{- end }}
volumeMounts: [{name: scratch, mountPath: /scratch}]
{{- end }}
