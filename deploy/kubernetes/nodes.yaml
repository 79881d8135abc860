# deploy/helm/render writes this file from the chart.
# A shard of three replicas survives the loss of one.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kvorum-nodes
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: kvorum-node }
---
# The nodes of a cluster. docs/operate/kubernetes.md has the commands.
apiVersion: v1
kind: Service
metadata:
  name: kvorum-nodes
spec:
  clusterIP: None
  # A node is ready only after it has reached the others by name, so names must not wait for readiness.
  publishNotReadyAddresses: true
  selector: { app: kvorum-node }
  ports:
    - { name: clients, port: 7001 }
    - { name: replica-reads, port: 7051 }
    - { name: peers, port: 7101 }
    - { name: http, port: 7201 }
    - { name: sentinel, port: 7251 }
---
# The cluster as one Redis, at any node that is ready: redis://:PASSWORD@kvorum-redis:7151
apiVersion: v1
kind: Service
metadata:
  name: kvorum-redis
spec:
  selector: { app: kvorum-node }
  ports:
    - { name: redis, port: 7151 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvorum
spec:
  serviceName: kvorum-nodes
  replicas: 3
  # One node alone has no majority and is never ready, so the second must not wait for the first.
  podManagementPolicy: Parallel
  # A rolling update of a Parallel set may delete a pod while another is down, and asks no disruption budget. So a
  # changed template restarts nothing: the script `rollout` does that. The null clears the default of an existing set.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  selector:
    matchLabels: { app: kvorum-node }
  template:
    metadata:
      labels: { app: kvorum-node }
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext: { runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000, seccompProfile: { type: RuntimeDefault } }
      # The preStop hook's wait, and a minute. Handing over and flushing take up to 20 seconds.
      terminationGracePeriodSeconds: 360
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app: kvorum-node } }
      containers:
        - name: node
          image: kvorum
          imagePullPolicy: IfNotPresent
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          args:
            - node
            - --dir=/data/node
            - --listen=0.0.0.0:7001
            # The name stays when the pod gets another address, so nodes that move together find each other.
            - --advertise=$(POD).kvorum-nodes.$(NAMESPACE).svc
            # A pod with an empty volume joins the cluster, or waits for init.yaml while there is none.
            - --join=kvorum-nodes:7201
            # Clients in Sentinel mode ask kvorum-0.kvorum-nodes:7251 and the others for mymaster.
            - --sentinel
            - --secret-file=/etc/kvorum/secret
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: KVORUM_HOST
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            - name: KVORUM_PASSWORD
              valueFrom: { secretKeyRef: { name: kvorum, key: password } }
            # For `kvorum ctl` in this pod, also with --http-login and without the user `default`.
            - { name: KVORUM_SECRET_FILE, value: /etc/kvorum/secret }
          ports:
            - { name: http, containerPort: 7201 }
          # A node takes data up to half of its limit.
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 2Gi
          # A node that is behind is ready, so the disruption budget allows the eviction of the next one.
          lifecycle:
            preStop:
              exec: { command: [kvorum, ctl, nodes, can-stop, "127.0.0.1:7201", --wait=5m] }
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
            - { name: secret, mountPath: /etc/kvorum, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        # For `kvorum ctl` in this pod: backups to an object store and imports write temporary files.
        - name: tmp
          emptyDir: {}
        - name: secret
          secret: { secretName: kvorum }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
