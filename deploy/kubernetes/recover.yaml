# Runs `coracle recover` on the volume of the stopped pod SURVIVOR, and changes none of its files.
# See "Recover from a lost majority" in docs/operations/kubernetes.md.
apiVersion: v1
kind: Pod
metadata:
  name: recover-SURVIVOR
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: recover
      image: IMAGE
      args: [recover, --from, /var/lib/coracle/data, --data, /var/lib/coracle/from-SURVIVOR]
      resources:
        requests: {memory: 2Gi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /var/lib/coracle}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-SURVIVOR}
