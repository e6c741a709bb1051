# Generated from deploy/helm by deploy/kubernetes/generate. See docs/operations/kubernetes.md.
# A three-node cluster for any namespace. It needs the Secret `coracle`, with the keys admin.token and peer.secret.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "coracle"
  labels: {app.kubernetes.io/name: "coracle"}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: "coracle"}
---
apiVersion: v1
kind: Service
metadata:
  name: "coracle"
  labels: {app.kubernetes.io/name: "coracle"}
spec:
  selector: {app.kubernetes.io/name: "coracle"}
  ports:
    # With `tcp`, a service mesh neither retries requests nor times out streams.
    - {name: client, port: 7070, targetPort: client, appProtocol: tcp}
---
apiVersion: v1
kind: Service
metadata:
  name: coracle-peers
  labels: {app.kubernetes.io/name: "coracle"}
spec:
  clusterIP: None
  # Pods must find each other before they are ready, and operators must reach them without a leader.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: "coracle"}
  ports:
    - {name: client, port: 7070, targetPort: client, appProtocol: tcp}
    - {name: peer, port: 7071, targetPort: peer, appProtocol: tcp}
    - {name: metrics, port: 7072, targetPort: metrics}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "coracle"
  labels: {app.kubernetes.io/name: "coracle"}
spec:
  replicas: 3
  serviceName: coracle-peers
  # The first pod cannot become ready alone. An update still replaces one pod at a time, even while another is down.
  podManagementPolicy: Parallel
  # This is the default. Server-side apply can later remove only the fields that it has set.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  # With Parallel, some Kubernetes versions ignore this in a rollout. CORACLE_SHUTDOWN_DELAY does not depend on it.
  minReadySeconds: 5
  selector:
    matchLabels: {app.kubernetes.io/name: "coracle"}
  template:
    metadata:
      labels: {app.kubernetes.io/name: "coracle"}
    spec:
      automountServiceAccountToken: false
      # Longer than CORACLE_SHUTDOWN_DELAY plus CORACLE_SHUTDOWN_GRACE.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Otherwise each start makes the node's key accessible to the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: "coracle"}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: "coracle"}
      containers:
        - name: coracle
          image: "coracle:0.1.8"
          args: [serve]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: PEERS
              value: coracle-peers.$(POD_NAMESPACE).svc
            - name: CORACLE_ADMIN_TOKEN_FILE
              value: "/etc/coracle/admin.token"
            - name: CORACLE_ADVERTISE_PEER
              value: "$(POD_NAME).$(PEERS):7071"
            - name: CORACLE_ADVERTISE_URL
              value: "http://$(POD_NAME).$(PEERS).cluster.local:7070"
            - name: CORACLE_ALLOWED_HOST
              value: "coracle,coracle-peers,coracle.$(POD_NAMESPACE),*.$(POD_NAMESPACE).svc,*.$(POD_NAMESPACE).svc.cluster.local"
            - name: CORACLE_AUTO_REPLACE
              value: "true"
            - name: CORACLE_DEFAULT_PEER_SECRET_FILE
              value: "/etc/coracle/peer.secret"
            - name: CORACLE_INITIAL_CLUSTER
              value: "coracle-0=coracle-0.$(PEERS):7071,coracle-1=coracle-1.$(PEERS):7071,coracle-2=coracle-2.$(PEERS):7071"
            - name: CORACLE_JOIN
              value: "http://$(PEERS).cluster.local:7070"
            - name: CORACLE_LOG_FORMAT
              value: "json"
            - name: CORACLE_NAME
              value: "$(POD_NAME)"
            - name: CORACLE_SHUTDOWN_DELAY
              value: "5s"
            - name: CORACLE_SHUTDOWN_GRACE
              value: "10s"
          ports:
            - {name: client, containerPort: 7070}
            - {name: peer, containerPort: 7071}
            - {name: metrics, containerPort: 7072}
          # The metrics port responds while the node loads its data or waits to join.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 60
          # Liveness does not require a leader, because a restart cannot restore a lost majority.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # An election ends before this probe fails three times. Disk space is excluded and has an alert instead: disks fill
          # on all pods at once, and freeing space requires the Service.
          readinessProbe:
            httpGet: {path: "/readyz?exclude=space", port: metrics}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 3
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/coracle}
            - {name: secrets, mountPath: /etc/coracle, readOnly: true}
      volumes:
        # Optional, so that a cluster bootstrapped without this Secret keeps running. Any other cluster requires it. The mode is 0440.
        - name: secrets
          secret: {secretName: "coracle", optional: true, defaultMode: 288}
  # Cannot be changed in place: see "Enlarge the volumes" in docs/operations/kubernetes.md.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 8Gi}
