{{- $name := .Release.Name }}
{{- $monitoring := .Values.monitoring }}
{{- if $monitoring.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson $monitoring.labels }}
spec:
  selector:
    matchExpressions:
      - { key: app, operator: In, values: [{{ $name }}-node, {{ $name }}-router] }
  podMetricsEndpoints:
    - port: http
      interval: {{ $monitoring.interval }}
      # The rules expect one job for each cluster, with a name that begins with "kvorum".
      relabelings:
        - { action: replace, targetLabel: job, replacement: kvorum/{{ .Release.Namespace }}/{{ $name }} }
      {{- with $monitoring.loginSecret }}
      basicAuth:
        username: { name: {{ quote . }}, key: username }
        password: { name: {{ quote . }}, key: password }
      {{- end }}
      {{- if include "kvorum.dialsTls" . }}
      scheme: https
      # Prometheus dials addresses, and all pods have the same certificate.
      tlsConfig:
        serverName: {{ $name }}-0.{{ $name }}-nodes.{{ .Release.Namespace }}.svc
        ca: { secret: { name: {{ quote .Values.tls.secret }}, key: ca.crt } }
      {{- end }}
{{- end }}
{{- with $monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson $monitoring.labels }}
spec:
  groups: {{ (fromYaml .).groups | required "monitoring.rules takes a rule file's text: use --set-file." | toJson }}
{{- end }}
