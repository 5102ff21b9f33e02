# shellcheck shell=bash
# The part of system-tests that runs the image with Podman, in the guest itself.
# shellcheck disable=SC2034 # system-tests uses `machine`

# connect_guest: gives the guest the place of the first machine in the network.
connect_guest() {
    machine=guest
    ip address delete 192.0.2.1/24 dev switch
    ip link add eth0 type veth peer name uplink
    ip link set uplink master switch up
    ip address add 192.0.2.21/24 dev eth0
    ip link set eth0 up
}

# on_terminal COMMANDS: runs these on the machine. `podman-compose run` needs a terminal.
on_terminal() { in_machine guest script --quiet --return --command "set -e; cd; $1" /dev/null </dev/null; }

# has_capabilities CONTAINER MASK: whether its daemon has exactly these.
has_capabilities() { grep -x "CapEff:.0*$2" "/proc/$(podman inspect --format '{{.State.Pid}}' "$1")/status"; }

# The guest's own podman-compose is too old, and only provides the libraries.
install_image() {
    install target/lab/compose/usr/lib/python3/dist-packages/podman_compose.py /usr/local/sbin/podman-compose &&
        cp "${packages:?}"/{lvsd-1.0.0-amd64.oci.tar,compose.yml} /root &&
        sed -i 's/lvsd:1.1.0/lvsd:1.0.0/' /root/compose.yml &&
        on_machine "$(commands docs/guides/containers.md '# Running lvsd')" &&
        on_machine "$(readme_after 'apt install' | sed '/^END/q')" &&
        on_terminal "$(commands docs/guides/containers.md '# Running lvsd' 2)" &&
        podman exec lvsd lvsd check &&
        has_capabilities lvsd c0008034e0
}

remove_image() {
    on_terminal "$(commands docs/guides/containers.md 'To remove everything')" &&
        rm /root/*.tar
}

# test_image install|remove: tests the Compose file before or after the reboot of the guest.
test_image() {
    connect_guest
    "$1_with" "$1_image"
}

api_answers() { ip netns exec client chroot /mnt curl -fsS -m 3 "http://${2:-192.0.2.208}:6443/" | grep "hello from $1"; }
has_guest_vip() { ip address show dev eth0 | grep -F 192.0.2.208; }
leases_are_enforced() { { lvsd status --json || :; } | chroot /mnt jq -e '.cluster | .votes == 3 and .enforcement_error == null'; }

# start_api NODE [COMMAND...]: starts a server in place of Kubernetes, through this command.
start_api() {
    mkdir -p "${work:?}/web/$1"
    echo "hello from $1" >"$work/web/$1/index.html"
    "${@:2}" /mnt/bin/busybox httpd -p 6443 -h "$work/web/$1"
}

# join_peer NODE ADDRESS: adds another control-plane node, whose lvsd is a plain process.
join_peer() {
    local token command=(ip netns exec "$1" env "STATE_DIRECTORY=$work/$1" lvsd --node "$1" --socket "$work/$1/socket")
    add_host "$1" "$2"
    mkdir "$work/$1"
    token=$(lvsd cluster token | awk '/lvsd cluster join / && !found++ { print $5 }')
    "${command[@]}" cluster join 192.0.2.21 "$token" --no-start -c "$work/$1/lvsd.toml" || return 1
    "${command[@]}" run -c "$work/$1/lvsd.toml" >"$work/$1.log" 2>&1 &
}

test_static_pod() {
    local address pod=/etc/kubernetes/manifests/lvsd.yml
    connect_guest
    hostname cp1
    PATH=/usr/local/sbin:$PATH
    tar --extract --to-stdout --file "$packages/lvsd-1.0.0-amd64.tar.gz" lvsd-1.0.0/files/usr/sbin/lvsd >/root/lvsd-1.0.0-amd64
    cp "$packages/lvsd-1.0.0-amd64.oci.tar" /root
    # Unlike Kubernetes, this Podman does not give a pod in the host's network the name of the host. The guest counts no memory.
    sed 's/lvsd:1.1.0/lvsd:1.0.0/; /memory:/d; s/^  hostNetwork: true/&\n  hostname: cp1/' "$packages/static-pod.yml" >/root/static-pod.yml
    check "the node can be prepared" on_machine "$(commands docs/recipes/static-pod.md '# The Kubernetes API' | sed 's/^ctr .* import/podman load --input/')"
    check "the pod can be added" on_machine "$(commands docs/recipes/static-pod.md '# The Kubernetes API' 2)"
    check "the pod starts" podman kube play $pod
    check "it has only the named capabilities" has_capabilities lvsd-lvsd c000807400
    wait_for "the VIP is there before the API" has_guest_vip
    start_api cp1
    wait_for "a client reaches the API" api_answers cp1
    check "the cluster can be created" lvsd cluster init
    check "cp2 joins" join_peer cp2 192.0.2.22
    check "cp3 joins" join_peer cp3 192.0.2.23
    wait_for "three nodes vote, and leases are enforced" leases_are_enforced
    start_api cp2 ip netns exec cp2
    start_api cp3 ip netns exec cp3
    wait_for "the status has no problems" lvsd status
    check "the pod serves the VIP" api_answers cp1
    check "the leases outlive the container" compgen -G '/sys/fs/bpf/lvsd/*/*'
    check "the daemon has lacked no privilege" fails grep -iE ' (WARN|ERROR) .*(CAP_|not permitted|denied|read-only)' <(podman logs lvsd-lvsd 2>&1)

    check "the container is frozen" podman pause lvsd-lvsd
    wait_for "another node serves the VIP" api_answers 'cp[23]'
    check "the frozen node still has the address" has_guest_vip
    address=$(cat /sys/class/net/eth0/address)
    ip -n client neighbour replace 192.0.2.208 lladdr "$address" dev eth0
    check "it answers at its own address" api_answers cp1 192.0.2.21
    check "it does not answer at the VIP" fails api_answers cp1
    ip -n client neighbour delete 192.0.2.208 dev eth0
    ip link set cp2 down
    ip link set cp3 down
    check "it does not answer ARP for the VIP" fails api_answers cp
    check "the client has not learnt its MAC address" fails grep "$address" <(ip -n client neighbour show 192.0.2.208)
    ip link set cp2 up
    ip link set cp3 up

    check "the container continues" podman unpause lvsd-lvsd
    wait_for "the status has no problems again" lvsd status
    wait_for "the VIP is served" api_answers cp
    check "the pod ends" podman kube down $pod
    check "its node does not have the address" fails has_guest_vip
    wait_for "another node serves the VIP" api_answers 'cp[23]'
}
