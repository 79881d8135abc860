{{- $name := .Release.Name }}
{{- $nodes := .Values.nodes }}
{{- $backup := .Values.backup }}
{{- $pod := dict "root" . "own" $nodes }}
# The nodes of a cluster. docs/operate/kubernetes.md has the commands.

apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
spec:
  {{- if .Values.ipv6 }}
  ipFamilyPolicy: PreferDualStack
  {{- end }}
  clusterIP: None
  # A node is ready only after it has reached the others by name, so names must not wait for readiness.
  publishNotReadyAddresses: true
  selector: { app: {{ $name }}-node }
  ports:
    - { name: clients, port: 7001 }
    - { name: replica-reads, port: 7051 }
    - { name: peers, port: 7101 }
    - { name: http, port: 7201 }
    - { name: sentinel, port: 7251 }
---
# The cluster as one Redis, at any node that is ready: redis://:PASSWORD@{{ $name }}-redis:7151
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-redis
spec:
  {{- if .Values.ipv6 }}
  ipFamilyPolicy: PreferDualStack
  {{- end }}
  selector: { app: {{ $name }}-node }
  ports:
    - { name: redis, port: 7151 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ $nodes.count }}
  # One node alone has no majority and is never ready, so the second must not wait for the first.
  podManagementPolicy: Parallel
  # A rolling update of a Parallel set may delete a pod while another is down, and asks no disruption budget. So a
  # changed template restarts nothing: the script `rollout` does that. The null clears the default of an existing set.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  selector:
    matchLabels: { app: {{ $name }}-node }
  template:
    metadata:
      labels: { app: {{ $name }}-node{{ include "kvorum.podLabels" $nodes }} }
      {{- with $nodes.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "kvorum.pod" $pod | nindent 6 }}
      {{- with $nodes.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      # The preStop hook's wait, and a minute. Handing over and flushing take up to 20 seconds.
      terminationGracePeriodSeconds: {{ mul 60 (add1 $nodes.stopWaitMinutes) }}
      topologySpreadConstraints:
        {{- range compact (list "kubernetes.io/hostname" (ternary "topology.kubernetes.io/zone" "" $nodes.zones)) }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" $nodes.mustSpread }}
          labelSelector: { matchLabels: { app: {{ $name }}-node } }
        {{- end }}
      containers:
        - name: node
          {{- include "kvorum.container" $pod | nindent 10 }}
          args:
            - node
            - --dir=/data/node
            - --listen={{ include "kvorum.anyAddress" . }}:7001
            # The name stays when the pod gets another address, so nodes that move together find each other.
            - --advertise=$(POD).{{ $name }}-nodes.$(NAMESPACE).svc
            # A pod with an empty volume joins the cluster, or waits for init.yaml while there is none.
            {{- if .Values.tls.secret }}
            - --join={{ include "kvorum.addresses" (dict "root" . "count" 3 "port" 7201) }}
            {{- else }}
            - --join={{ $name }}-nodes:7201
            {{- end }}
            # Clients in Sentinel mode ask {{ $name }}-0.{{ $name }}-nodes:7251 and the others for mymaster.
            - --sentinel
            {{- if or $backup.to $backup.claim }}
            - {{ printf "--backup-to=%s" ($backup.to | default (printf "/backups/%s" $name)) | quote }}
            - --backup-every={{ $backup.every }}
            {{- range $rule := list "keep" "keepHourly" "keepDaily" "keepWeekly" }}
            {{- with get $backup $rule | int }}
            - --backup-{{ kebabcase $rule }}={{ . }}
            {{- end }}
            {{- end }}
            {{- end }}
            {{- with .Values.journal.every }}
            - --journal-every={{ . }}
            {{- end }}
            {{- include "kvorum.args" $pod | nindent 12 }}
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: KVORUM_HOST
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            {{- if $nodes.zones }}
            - name: KVORUM_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            {{- end }}
            {{- include "kvorum.env" $pod | nindent 12 }}
          {{- with $backup.credentialsSecret }}
          envFrom:
            - secretRef: { name: {{ quote . }} }
          {{- end }}
          ports:
            - { name: http, containerPort: 7201 }
          # A node takes data up to half of its limit.
          resources:
            {{- toYaml $nodes.resources | nindent 12 }}
          # A node that is behind is ready, so the disruption budget allows the eviction of the next one.
          lifecycle:
            preStop:
              exec: { command: [kvorum, ctl, nodes, can-stop, "127.0.0.1:7201", --wait={{ $nodes.stopWaitMinutes }}m] }
          # It passes while the node waits for a cluster, loads its data or lacks a majority: a restart helps with none.
          livenessProbe:
            httpGet: { path: /healthz, port: 7201 }
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          # A node without data, such as a drained one, must not hold up a rollout or an eviction. Nor must a standby.
          # And one shard without a majority must not empty the Service.
          readinessProbe:
            httpGet: { path: "/readyz?allow=spare&allow=partial", port: 7201 }
            periodSeconds: 2
          volumeMounts:
            - { name: data, mountPath: /data }
            {{- include "kvorum.secretMounts" . | nindent 12 }}
            {{- if $backup.claim }}
            - { name: backups, mountPath: /backups }
            {{- end }}
            - { name: tmp, mountPath: /tmp }
      volumes:
        # For `kvorum ctl` in this pod: backups to an object store and imports write temporary files.
        - name: tmp
          emptyDir: {}
        {{- include "kvorum.secretVolumes" . | nindent 8 }}
        {{- with $backup.claim }}
        - name: backups
          persistentVolumeClaim: { claimName: {{ quote . }} }
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
---
# A shard of three replicas survives the loss of one.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-nodes
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: {{ $name }}-node }
