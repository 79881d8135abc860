# deploy/helm/render writes this file from the chart.
# Makes one cluster of the nodes, once. It fails and is repeated until all of them run.
apiVersion: batch/v1
kind: Job
metadata:
  name: kvorum-init
  labels: { app: kvorum-init }
spec:
  backoffLimit: 30
  template:
    spec:
      restartPolicy: OnFailure
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext: { runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: init
          image: kvorum
          imagePullPolicy: IfNotPresent
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          args:
            - ctl
            - init
            - --nodes=kvorum-0.kvorum-nodes:7201,kvorum-1.kvorum-nodes:7201,kvorum-2.kvorum-nodes:7201
            - --secret-file=/etc/kvorum/secret
          volumeMounts:
            - { name: secret, mountPath: /etc/kvorum, readOnly: true }
      volumes:
        - name: secret
          secret: { secretName: kvorum }
