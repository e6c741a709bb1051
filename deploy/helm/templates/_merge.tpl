{{/*
Takes a list of two maps, merges the second into the first, and prints nothing. Maps are merged, and null removes a field.
Lists of objects are combined, except nodeSelectorTerms, where a further term would allow more machines. Other values are replaced.
*/}}
{{- define "coracle.merge" -}}
{{- $target := first . }}
{{- range $field, $new := last . | default dict | deepCopy }}
  {{- $old := get $target $field }}
  {{- if kindIs "invalid" $new }}
    {{- /* A key with only comments under it is null too, and must not remove a whole section. */}}
    {{- if not (or (kindIs "map" $old) (kindIs "slice" $old)) }}
      {{- $_ := unset $target $field }}
    {{- end }}
  {{- else if and (kindIs "map" $old) (kindIs "map" $new) }}
    {{- include "coracle.merge" (list $old $new) }}
  {{- else if and (kindIs "slice" $old) (kindIs "slice" $new) (ne $field "nodeSelectorTerms") }}
    {{- if kindIs "map" (first $old) }}
      {{- include "coracle.mergeList" (list $target $field $new) }}
    {{- else }}
      {{- $_ := set $target $field $new }}
    {{- end }}
  {{- else }}
    {{- $_ := set $target $field $new }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Takes a map, a field and a list of objects to add to that field. A container is merged into the one with its name. Any other
object replaces the one with its name, because a volume or a variable can have only one source.
*/}}
{{- define "coracle.mergeList" -}}
{{- $target := first . }}
{{- $field := index . 1 }}
{{- $key := eq $field "volumeMounts" | ternary "mountPath" "name" }}
{{- $added := last . }}
{{- $items := list }}
{{- range $item := get $target $field }}
  {{- range $new := $added }}
    {{- if deepEqual (get $item $key | default $item) (get $new $key | default $new) }}
      {{- $added = without $added $new }}
      {{- if has $field (list "containers" "initContainers") }}
        {{- include "coracle.merge" (list $item $new) }}
      {{- else }}
        {{- $item = $new }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- $items = append $items $item }}
{{- end }}
{{- /* A sidecar proxy must start before the chart's init containers. */}}
{{- $_ := set $target $field (eq $field "initContainers" | ternary (concat $added $items) (concat $items $added)) }}
{{- end }}

{{/* Takes a pod's spec as text, followed by maps, and prints the merged spec. */}}
{{- define "coracle.mergedPodSpec" -}}
{{- if compact (rest .) }}
  {{- $spec := fromYaml (first .) }}
  {{- with $spec.Error }}{{ fail . }}{{ end }}
  {{- range rest . }}
    {{- include "coracle.merge" (list $spec .) }}
  {{- end }}
  {{- /* The chart's runAsNonRoot would keep a container from starting that is meant to run as root. */}}
  {{- range concat (list $spec) $spec.containers ($spec.initContainers | default list) }}
    {{- if eq (toString (.securityContext).runAsUser) "0" }}
      {{- $_ := set .securityContext "runAsNonRoot" false }}
    {{- end }}
  {{- end }}
  {{- toYaml $spec }}
{{- else }}
  {{- /* The plain manifest keeps its comments and its order. */}}
  {{- first . }}
{{- end }}
{{- end }}
