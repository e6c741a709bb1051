{{- $recovery := .Values.recovery }}
{{- if $recovery.pod }}
{{- $data := .Values.env.CORACLE_DATA | default "/var/lib/coracle/data" }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}
{{- $pods = append $pods (printf "%s-%d" $.Release.Name .) }}
{{- end }}
{{- if not (has $recovery.pod $pods) }}
{{- fail (printf "recovery.pod must be one of %s" (join ", " $pods)) }}
{{- end }}
{{- $args := list "recover" "--from" $data }}
{{- $target := list "--in-place" }}
{{- if $recovery.from }}
{{- $args = list "recover" "--from" $recovery.from }}
{{- $target = list "--data" $data }}
{{- else if $recovery.backup }}
{{- $args = list "snapshot" "restore" "/scratch/backup.snap" "--name" $recovery.pod }}
{{- $target = list "--in-place" "--replace" "--data" $data }}
{{- end }}
{{- if $recovery.dryRun }}
{{- $target = list "--trial" "--data" "/scratch/trial" }}
{{- $pods = list $recovery.pod }}
{{- end }}
{{- range $pod := $pods }}
{{- $chosen := eq $pod $recovery.pod }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ if $chosen }}{{ $.Release.Name }}-recovery{{ else }}{{ $pod }}-reset{{ end }}
  labels: {{ include "coracle.jobLabels" $ }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    {{- if not $chosen }}
    # Nothing is moved aside unless the recovery has succeeded.
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- end }}
spec:
  backoffLimit: 0
  template:
    {{- include "coracle.jobPod" $ | nindent 4 }}
        - {name: data, persistentVolumeClaim: {claimName: data-{{ $pod }}}}
      {{- if and $chosen $recovery.backup }}
      {{- $directory := required "recovery.backup needs backup.destination" $.Values.backup.destination | trimSuffix "/" }}
      initContainers:
        - name: download
          args: [copyto, --error-on-no-transfer, {{ print $directory (hasSuffix ":" $directory | ternary "" "/") $recovery.backup | quote }}, /scratch/backup.snap]
          {{- include "coracle.rclone" $ | nindent 10 }}
      {{- end }}
      containers:
        - name: coracle
          image: {{ quote $.Values.image }}
          args: {{ $chosen | ternary (concat $args $target $recovery.args (list "--output=table")) (list "reset" "--data" $data) | toJson }}
          resources: {{ toJson $.Values.resources }}
          {{- include "coracle.restricted" $ | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/coracle}
            - {name: scratch, mountPath: /scratch}
{{- end }}
{{- else if or $recovery.backup $recovery.dryRun }}
{{- fail "recovery.backup and recovery.dryRun need recovery.pod" }}
{{- end }}
