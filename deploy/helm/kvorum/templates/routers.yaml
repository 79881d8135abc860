{{- $name := .Release.Name }}
{{- $routers := .Values.routers }}
{{- $pod := dict "root" . "own" $routers }}
{{- if $routers.count }}
# Optional routers, whose clients stay connected while nodes restart: redis://:PASSWORD@{{ $name }}:7379

apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  {{- if .Values.ipv6 }}
  ipFamilyPolicy: PreferDualStack
  {{- end }}
  selector: { app: {{ $name }}-router }
  ports:
    - { name: clients, port: 7379 }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-router
spec:
  replicas: {{ $routers.count }}
  selector:
    matchLabels: { app: {{ $name }}-router }
  template:
    metadata:
      labels: { app: {{ $name }}-router{{ include "kvorum.podLabels" $routers }} }
      {{- with $routers.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "kvorum.pod" $pod | nindent 6 }}
      containers:
        - name: router
          {{- include "kvorum.container" $pod | nindent 10 }}
          args:
            - router
            - --listen={{ include "kvorum.anyAddress" . }}:7379
            - --cluster={{ include "kvorum.addresses" (dict "root" . "count" 3 "port" 7001) }}
            {{- include "kvorum.args" $pod | nindent 12 }}
          env:
            {{- include "kvorum.env" $pod | nindent 12 }}
          ports:
            - { name: http, containerPort: 7380 }
          resources:
            {{- toYaml $routers.resources | nindent 12 }}
          livenessProbe:
            httpGet: { path: /healthz, port: 7380 }
            timeoutSeconds: 5
            failureThreshold: 6
          # The routers of a standby must roll too.
          readinessProbe:
            httpGet: { path: "/readyz?allow=closed", port: 7380 }
            periodSeconds: 2
          volumeMounts:
            {{- include "kvorum.secretMounts" . | nindent 12 }}
            - { name: tmp, mountPath: /tmp }
      volumes:
        # For `kvorum ctl` in this pod: backups to an object store and imports write temporary files.
        - name: tmp
          emptyDir: {}
        {{- include "kvorum.secretVolumes" . | nindent 8 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-routers
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: {{ $name }}-router }
{{- end }}
