{{- /* Refusals that the schema cannot express, or not with a clear message. */}}
{{- $name := .Release.Name }}
{{- $backup := .Values.backup }}
{{- $count := int .Values.nodes.count }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,44}$" $name) }}
  {{- fail "The release's name is a part of DNS names: begin it with a letter, and use at most 45 letters, digits and dashes." }}
{{- end }}
{{- if and $backup.to $backup.claim }}
  {{- fail "Backups go to one place: set either backup.to or backup.claim." }}
{{- end }}
{{- if and .Values.journal.every (not (or $backup.to $backup.claim)) }}
  {{- fail "The journal is written beside the backups: set backup.to or backup.claim." }}
{{- end }}
{{- if gt (int .Values.init.replicas) $count }}
  {{- fail "Each replica of a shard needs its own node: raise nodes.count, or lower init.replicas." }}
{{- end }}
{{- range $own := list .Values.nodes .Values.routers }}
  {{- if hasKey ($own.podLabels | default dict) "app" }}
    {{- fail "The chart finds its pods by the label app: give podLabels another one." }}
  {{- end }}
  {{- $needsLogin := regexMatch `"--http-login(=true)?"|"KVORUM_HTTP_LOGIN","value":"true"` (toJson (list $own.args $own.env)) }}
  {{- if and $needsLogin $.Values.monitoring.podMonitor (not $.Values.monitoring.loginSecret) }}
    {{- fail "With --http-login, Prometheus needs a user: set monitoring.loginSecret." }}
  {{- end }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- if lt $count (sub .spec.replicas 1) }}
    {{- fail (printf "nodes.count would fall from %d to %d, which can stop a majority of a shard. Drain and remove the last node, and lower the count by one." (int .spec.replicas) $count) }}
  {{- end }}
{{- end }}
