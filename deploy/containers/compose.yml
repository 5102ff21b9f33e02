# Runs a director with Docker or Podman. See docs/guides/containers.md.
services:
  lvsd:
    container_name: lvsd
    image: lvsd:0.5.0
    # You load the image from a file. An image with this name in a registry is somebody else's.
    pull_policy: never
    restart: always
    network_mode: host
    cap_drop: [ALL]
    # Those of lvsd.service. docs/reference/files.md says what needs each.
    cap_add: [NET_ADMIN, NET_RAW, BPF, PERFMON, NET_BIND_SERVICE, SYS_NICE, SETUID, SETGID, KILL]
    security_opt:
      - no-new-privileges
      # Services and monitor programs need sysctls, which are otherwise read-only. A floating address does not need this line.
      - systempaths=unconfined
      # The default profiles forbid writing sysctls, and pinning the leases in /sys/fs/bpf.
      - apparmor=unconfined
      - label=disable
      # Podman's default profile forbids BPF, with which the kernel enforces leases. Docker does not need this line.
      - seccomp=unconfined
    read_only: true
    tmpfs: [/tmp, "/run/lvsd:mode=755"]
    ulimits:
      # lvsd locks its memory, so that swapping does not delay heartbeats.
      memlock: -1
      nofile: 65536
    # If memory runs out, other processes end first. A stopping director hands its connections over. podman-compose may ignore both keys.
    oom_score_adj: -900
    stop_grace_period: 90s
    volumes:
      - /etc/lvsd:/etc/lvsd
      - lvsd-state:/var/lib/lvsd
      # With its leases here, a restarted container keeps its VIPs.
      - /sys/fs/bpf:/sys/fs/bpf

volumes:
  lvsd-state:
    name: lvsd-state
