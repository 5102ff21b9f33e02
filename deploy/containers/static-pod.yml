# Keeps the address of the Kubernetes API on one of the control-plane nodes. Copy this file to /etc/kubernetes/manifests/lvsd.yml on each.
# See docs/recipes/static-pod.md.
apiVersion: v1
kind: Pod
metadata:
  name: lvsd
  namespace: kube-system
  annotations:
    # Podman reads this former form of `seccompProfile`.
    seccomp.security.alpha.kubernetes.io/pod: unconfined
spec:
  hostNetwork: true
  priorityClassName: system-node-critical
  # A stopping director hands its VIPs over.
  terminationGracePeriodSeconds: 90
  # The default profiles can forbid BPF, with which the kernel enforces leases, and the pins of the leases in /sys/fs/bpf.
  securityContext:
    seccompProfile: { type: Unconfined }
    appArmorProfile: { type: Unconfined }
    seLinuxOptions: { type: spc_t }
  containers:
    - name: lvsd
      image: lvsd:0.5.0
      # You load the image from a file. An image with this name in a registry is somebody else's.
      imagePullPolicy: Never
      # There is no limit: a throttled container would send its heartbeats late.
      resources:
        requests:
          cpu: 100m
          memory: 64Mi
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
          # docs/reference/files.md says what needs each. IPC_LOCK replaces the unit's LimitMEMLOCK, which a pod cannot set.
          add: [NET_ADMIN, NET_RAW, BPF, PERFMON, NET_BIND_SERVICE, SYS_NICE, IPC_LOCK]
      volumeMounts:
        - { name: configuration, mountPath: /etc/lvsd }
        - { name: state, mountPath: /var/lib/lvsd }
        - { name: run, mountPath: /run/lvsd }
        # With its leases here, a restarted container keeps its VIPs.
        - { name: leases, mountPath: /sys/fs/bpf }
  volumes:
    - { name: configuration, hostPath: { path: /etc/lvsd, type: Directory } }
    - { name: state, hostPath: { path: /var/lib/lvsd, type: DirectoryOrCreate } }
    - { name: run, hostPath: { path: /run/lvsd, type: DirectoryOrCreate } }
    - { name: leases, hostPath: { path: /sys/fs/bpf, type: Directory } }
