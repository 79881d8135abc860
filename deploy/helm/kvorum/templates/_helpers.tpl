{{- define "kvorum.secret" -}}
{{ .Values.secret.existing | default .Release.Name | toYaml }}
{{- end }}

{{- /* The addresses of the first `count` nodes at `port`. A certificate's wildcard matches only the long names. */}}
{{- define "kvorum.addresses" -}}
{{- $release := .root.Release }}
{{- $domain := ternary (printf ".%s.svc" $release.Namespace) "" (not (empty .root.Values.tls.secret)) }}
{{- range until (int .count) }}
{{- if . }},{{ end }}{{ $release.Name }}-{{ . }}.{{ $release.Name }}-nodes{{ $domain }}:{{ $.port }}
{{- end }}
{{- end }}

{{- /* A socket for IPv6 takes IPv4 too, so `ctl` in the pod still finds 127.0.0.1. */}}
{{- define "kvorum.anyAddress" -}}
{{ ternary "[::]" "0.0.0.0" (eq (toString .Values.ipv6) "true") }}
{{- end }}

{{- /* Further labels of a pod, behind its first one. */}}
{{- define "kvorum.podLabels" -}}
{{ range $label, $value := .podLabels }}, {{ quote $label }}: {{ quote $value }}{{ end }}
{{- end }}

{{- /* What all pods have. `own` is the values of the nodes or of the routers. */}}
{{- define "kvorum.pod" -}}
enableServiceLinks: false
automountServiceAccountToken: false
securityContext: { runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000, seccompProfile: { type: RuntimeDefault } }
{{- with .root.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .own.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .own.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "kvorum.container" -}}
{{- $image := .root.Values.image -}}
image: {{ $image.repository }}{{ with .own.tag | default $image.tag }}:{{ . }}{{ end }}
imagePullPolicy: {{ $image.pullPolicy }}
securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
{{- end }}

{{- /* The last flags, and the variables, that nodes and routers share. */}}
{{- define "kvorum.args" -}}
{{- $values := .root.Values -}}
- --secret-file=/etc/kvorum/{{ $values.secret.secretKey }}
{{- if $values.tls.secret }}
- --tls-cert=/etc/kvorum-tls/tls.crt
- --tls-key=/etc/kvorum-tls/tls.key
- --tls-ca=/etc/kvorum-tls/ca.crt
- --tls-mode={{ $values.tls.mode }}
{{- end }}
{{- range .own.args }}
- {{ quote . }}
{{- end }}
{{- end }}

{{- define "kvorum.env" -}}
{{- $values := .root.Values -}}
- name: KVORUM_PASSWORD
  valueFrom: { secretKeyRef: { name: {{ include "kvorum.secret" .root }}, key: {{ toYaml $values.secret.passwordKey }} } }
# For `kvorum ctl` in this pod, also with --http-login and without the user `default`.
- { name: KVORUM_SECRET_FILE, value: /etc/kvorum/{{ $values.secret.secretKey }} }
{{- if include "kvorum.dialsTls" .root }}
# For `kvorum ctl` in this pod.
- { name: KVORUM_TLS_CA, value: /etc/kvorum-tls/ca.crt }
{{- end }}
{{- range .own.env }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- /* While `allow` rolls out, some pods have no certificate yet. */}}
{{- define "kvorum.dialsTls" -}}
{{ if and .Values.tls.secret (ne .Values.tls.mode "allow") }}true{{ end }}
{{- end }}

{{- define "kvorum.secretMounts" -}}
- { name: secret, mountPath: /etc/kvorum, readOnly: true }
{{- if .Values.tls.secret }}
- { name: tls, mountPath: /etc/kvorum-tls, readOnly: true }
{{- end }}
{{- end }}

{{- define "kvorum.secretVolumes" -}}
- name: secret
  secret: { secretName: {{ include "kvorum.secret" . }} }
{{- with .Values.tls.secret }}
- name: tls
  secret: { secretName: {{ quote . }} }
{{- end }}
{{- end }}
