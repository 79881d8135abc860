{{- /*
An upgrade has no Job, unless it corrects an installation that never got a cluster, as with a wrong image. A Job's
template cannot change, so the Job then gets a new name. A hook would not do: with --wait it runs only after the nodes
are ready, which they are only after the Job.
*/}}
{{- $name := .Release.Name }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $isDue := and .Release.IsInstall (not $set) }}
{{- if and .Release.IsUpgrade $set (not (dig "status" "readyReplicas" 0 $set)) }}
  {{- range (lookup "batch/v1" "Job" .Release.Namespace "").items }}
    {{- if and (eq (dig "metadata" "labels" "app" "" .) (printf "%s-init" $name)) (not (dig "status" "succeeded" 0 .)) }}
      {{- $isDue = true }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and .Values.init.enabled $isDue }}
{{- $pod := dict "root" . "own" .Values.nodes }}
# Makes one cluster of the nodes, once. It fails and is repeated until all of them run.

apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-init{{ if .Release.IsUpgrade }}-{{ .Release.Revision }}{{ end }}
  labels: { app: {{ $name }}-init }
spec:
  backoffLimit: 30
  template:
    spec:
      restartPolicy: OnFailure
      {{- include "kvorum.pod" $pod | nindent 6 }}
      containers:
        - name: init
          {{- include "kvorum.container" $pod | nindent 10 }}
          args:
            - ctl
            - init
            - --nodes={{ include "kvorum.addresses" (dict "root" . "count" .Values.nodes.count "port" 7201) }}
            - --secret-file=/etc/kvorum/{{ .Values.secret.secretKey }}
            {{- /* Without the defaults, deploy/kubernetes/init.yaml still applies to the Job of an earlier release. */}}
            {{- range $flag, $default := dict "shards" "auto" "replicas" "3" }}
            {{- $value := get $.Values.init $flag | toString }}
            {{- if ne $value $default }}
            - --{{ $flag }}={{ $value }}
            {{- end }}
            {{- end }}
            {{- if include "kvorum.dialsTls" . }}
            - --tls-ca=/etc/kvorum-tls/ca.crt
            {{- end }}
          {{- with .Values.init.resources }}
          resources: {{ toJson . }}
          {{- end }}
          volumeMounts:
            {{- include "kvorum.secretMounts" . | nindent 12 }}
      volumes:
        {{- include "kvorum.secretVolumes" . | nindent 8 }}
{{- end }}
