# shellcheck shell=bash
# Machines in the guest: containers with a systemd and a network namespace of their own. Their network is 192.0.2.0/24, in which the guest
# itself has the address 192.0.2.1. Source this file in a guest with LVSD_LAB_DISK=debian.
MACHINES_DIRECTORY=/run/machines

# build_switch: creates the network.
build_switch() {
    # Without an address of its own, a bridge takes that of a port, and would miss pings after that machine has stopped.
    ip link add switch address 02:00:00:00:00:01 type bridge
    ip address add 192.0.2.1/24 dev switch
    ip link set switch up
}

# add_host NAME ADDRESS: adds a network namespace to the network, with the interface eth0.
add_host() {
    ip netns add "$1"
    connect_host "$@"
}

# connect_host NAME ADDRESS: the same for a network namespace that exists.
connect_host() {
    ip link add "$1" type veth peer name eth0 netns "$1"
    ip link set "$1" master switch up
    ip -n "$1" link set lo up
    ip -n "$1" address add "$2/24" dev eth0
    ip -n "$1" link set eth0 up
}

# create_machine NAME ROOT: installs a machine from a root that scripts/guest/image.sh lists.
create_machine() {
    local directory=$MACHINES_DIRECTORY/$1 root=/roots/$2
    mkdir -p "$directory"/{new,work,root}
    # An unprivileged machine changes the owners of all files, which must not copy their contents.
    mount -t overlay -o "lowerdir=$root,upperdir=$directory/new,workdir=$directory/work${UNPRIVILEGED:+,metacopy=on}" overlay "$directory/root"
    echo "$1" >"$directory/root/etc/hostname"
    # These find disks, terminals and the like, at each start and each `systemctl daemon-reload`, which takes three seconds.
    rm -r "$directory/root/usr/lib/systemd/system-generators"
    # Otherwise the first boot updates caches.
    touch "$directory"/root/{etc,var}/.updated
    [ "$2" != rpm ] || satisfy_rpm "$directory/root"
}

# satisfy_rpm ROOT: tells rpm that the root has what lvsd needs. It has this as packages of Debian.
satisfy_rpm() {
    cp target/package/lvsd-1.0.0-1.x86_64.rpm "$1/root/lvsd.rpm"
    chroot "$1" bash -euo pipefail -c '
        cd /root
        {
            printf "%s: needs\n" Name Summary License
            printf "Version: 1\nRelease: 1\n"
            rpm --query --requires --package lvsd.rpm | sed "/^rpmlib/d; s/^/Provides: /"
            printf "%%description\n%%files\n"
        } >needs.spec
        HOME=/root rpmbuild --quiet -bb needs.spec
        rpm --install rpmbuild/RPMS/*/*.rpm
        rm -r lvsd.rpm needs.spec rpmbuild'
}

# spawn_machine NAME OPTION...: starts its container.
spawn_machine() {
    local directory=$MACHINES_DIRECTORY/$1
    systemd-nspawn --quiet --boot --register=no --console=pipe --machine="$1" --directory="$directory/root" "${@:2}" >"$directory/log" 2>&1 &
    echo $! >"$directory/pid"
}

# spawn_unprivileged_machine NAME ADDRESS: starts a container with a user namespace, as Proxmox does. Its network belongs to that namespace.
spawn_unprivileged_machine() {
    local directory=$MACHINES_DIRECTORY/$1
    spawn_machine "$1" --private-users=$((${2##*.} << 16)):65536 --private-users-ownership=chown --private-network
    until in_machine "$1" test -e /run/systemd/container 2>/dev/null; do
        kill -0 "$(cat "$directory/pid")" || { cat "$directory/log" >&2; return 1; }
        sleep 0.5
    done
    ip netns attach "$1" "$(first_process "$1")"
    connect_host "$1" "$2"
}

# boot_machine NAME ADDRESS: boots it, and waits until systemd has started everything. With UNPRIVILEGED set, it gets a user namespace.
boot_machine() {
    local directory=$MACHINES_DIRECTORY/$1
    if [ -n "${UNPRIVILEGED:-}" ]; then
        spawn_unprivileged_machine "$1" "$2" || return 1
    else
        add_host "$1" "$2"
        SYSTEMD_NSPAWN_API_VFS_WRITABLE=network spawn_machine "$1" --network-namespace-path="/run/netns/$1" --capability=all \
            --system-call-filter="bpf perf_event_open" --bind=/sys/fs/bpf
    fi
    # Asking often would take more time than the start. The exit status is not 0 if a unit has failed. At first, the process still has the
    # files of the guest.
    until { in_machine "$1" sh -c 'test -e /run/systemd/container && systemctl is-system-running --wait' 2>/dev/null || true; } |
        grep -Ex 'running|degraded' >/dev/null; do
        kill -0 "$(cat "$directory/pid")" || { cat "$directory/log" >&2; return 1; }
        sleep 0.5
    done
}

# stop_machine NAME: cuts its power. Like the memory of a real machine, its network ends with it.
stop_machine() {
    kill -KILL "$(first_process "$1")"
    while kill -0 "$(cat "$MACHINES_DIRECTORY/$1/pid")" 2>/dev/null; do sleep 0.2; done
    # The kernel would delete the interface some time after the namespace.
    ip link delete "$1"
    ip netns delete "$1"
}

# first_process NAME: prints the process of its systemd. The guest itself is a machine with the name `guest`.
first_process() {
    local parent children
    [ "$1" != guest ] || { echo 1; return; }
    parent=$(cat "$MACHINES_DIRECTORY/$1/pid")
    children=$(cat "/proc/$parent/task/$parent/children")
    echo "${children%% *}"
}

# in_machine NAME COMMAND...: runs a command there.
in_machine() {
    nsenter --target "$(first_process "$1")" --all --root --wd env -i PATH=/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root \
        LANG=C.UTF-8 DEBIAN_FRONTEND=noninteractive "${@:2}"
}
