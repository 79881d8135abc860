# deploy/helm/render writes this file from the chart.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kvorum-routers
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: kvorum-router }
---
# Optional routers, whose clients stay connected while nodes restart: redis://:PASSWORD@kvorum:7379
apiVersion: v1
kind: Service
metadata:
  name: kvorum
spec:
  selector: { app: kvorum-router }
  ports:
    - { name: clients, port: 7379 }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: kvorum-router
spec:
  replicas: 2
  selector:
    matchLabels: { app: kvorum-router }
  template:
    metadata:
      labels: { app: kvorum-router }
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext: { runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: router
          image: kvorum
          imagePullPolicy: IfNotPresent
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          args:
            - router
            - --listen=0.0.0.0:7379
            - --cluster=kvorum-0.kvorum-nodes:7001,kvorum-1.kvorum-nodes:7001,kvorum-2.kvorum-nodes:7001
            - --secret-file=/etc/kvorum/secret
          env:
            - name: KVORUM_PASSWORD
              valueFrom: { secretKeyRef: { name: kvorum, key: password } }
            # For `kvorum ctl` in this pod, also with --http-login and without the user `default`.
            - { name: KVORUM_SECRET_FILE, value: /etc/kvorum/secret }
          ports:
            - { name: http, containerPort: 7380 }
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
          livenessProbe:
            httpGet: { path: /healthz, port: 7380 }
            timeoutSeconds: 5
            failureThreshold: 6
          # The routers of a standby must roll too.
          readinessProbe:
            httpGet: { path: "/readyz?allow=closed", port: 7380 }
            periodSeconds: 2
          volumeMounts:
            - { name: secret, mountPath: /etc/kvorum, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        # For `kvorum ctl` in this pod: backups to an object store and imports write temporary files.
        - name: tmp
          emptyDir: {}
        - name: secret
          secret: { secretName: kvorum }
