# Three nodes, in any namespace. Clients use http://coracle:7070. docs/operations/install.md says what to do after the first start.
# A new cluster needs the Secret `coracle` first, with the keys admin.token and peer.secret.
apiVersion: v1
kind: Service
metadata:
  name: coracle
  labels: {app.kubernetes.io/name: coracle}
spec:
  selector: {app.kubernetes.io/name: coracle}
  ports:
    - {name: client, port: 7070, targetPort: client}
---
apiVersion: v1
kind: Service
metadata:
  name: coracle-peers
  labels: {app.kubernetes.io/name: coracle}
spec:
  clusterIP: None
  # No pod is ready before it has found the others.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: coracle}
  ports:
    - {name: client, port: 7070, targetPort: client}
    - {name: peer, port: 7071, targetPort: peer}
    - {name: metrics, port: 7072, targetPort: metrics}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: coracle
  labels: {app.kubernetes.io/name: coracle}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: coracle}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coracle
  labels: {app.kubernetes.io/name: coracle}
spec:
  replicas: 3
  serviceName: coracle-peers
  # The first pod alone never gets ready. An update takes one pod at a time, also while another is down.
  podManagementPolicy: Parallel
  # With Parallel, some Kubernetes versions ignore this in a rollout. CORACLE_SHUTDOWN_DELAY does not depend on it.
  minReadySeconds: 5
  selector:
    matchLabels: {app.kubernetes.io/name: coracle}
  template:
    metadata:
      labels: {app.kubernetes.io/name: coracle}
    spec:
      automountServiceAccountToken: false
      # More than the delay and the grace below.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Otherwise each start opens the node's key to the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: coracle}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: coracle}
      containers:
        - name: coracle
          image: coracle:0.1.2
          args: [serve]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: PEERS
              value: coracle-peers.$(POD_NAMESPACE).svc
            - name: CORACLE_NAME
              value: $(POD_NAME)
            - name: CORACLE_ADVERTISE_PEER
              value: $(POD_NAME).$(PEERS):7071
            - name: CORACLE_INITIAL_CLUSTER
              value: coracle-0=coracle-0.$(PEERS):7071,coracle-1=coracle-1.$(PEERS):7071,coracle-2=coracle-2.$(PEERS):7071
            - name: CORACLE_ALLOWED_HOST
              value: coracle,coracle.$(POD_NAMESPACE),*.$(POD_NAMESPACE).svc,*.$(POD_NAMESPACE).svc.cluster.local
            # The first admin token. Pods also join with it, until you replace it with a join token (docs/operations/install.md).
            - name: CORACLE_ADMIN_TOKEN_FILE
              value: /etc/coracle/admin.token
            - name: CORACLE_DEFAULT_PEER_SECRET_FILE
              value: /etc/coracle/peer.secret
            # A pod gets requests until every proxy has heard that it goes.
            - name: CORACLE_SHUTDOWN_DELAY
              value: 5s
            - name: CORACLE_SHUTDOWN_GRACE
              value: 10s
            - name: CORACLE_LOG_FORMAT
              value: json
          ports:
            - {name: client, containerPort: 7070}
            - {name: peer, containerPort: 7071}
            - {name: metrics, containerPort: 7072}
          # That port answers while the node loads its data or waits to be admitted.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 60
          # It does not ask for a leader: a restart brings no majority back.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # An election is over before it has failed three times. Disks fill on all pods at once, and are mended through
          # the Service: they have an alert.
          readinessProbe:
            httpGet: {path: "/readyz?exclude=space", port: metrics}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 3
          # A new cluster takes a quarter of the memory as its quota. A limit of processor time would delay heartbeats.
          resources:
            requests: {cpu: 500m, memory: 2Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/coracle}
            - {name: secrets, mountPath: /etc/coracle, readOnly: true}
      volumes:
        # A cluster that was founded without it goes on; no new one is. The mode is 0440.
        - name: secrets
          secret: {secretName: coracle, optional: true, defaultMode: 288}
  # Cannot be changed in place: see "More memory and storage" in docs/operations/install.md.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 8Gi}
