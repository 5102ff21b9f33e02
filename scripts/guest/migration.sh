# shellcheck shell=bash
# The part of system-tests that moves a pair from Debian's keepalived to lvsd and back, while a client sends requests.
# The guest itself is the gateway.

# write_file MACHINE PATH: writes standard input to a file of a machine.
write_file() { cat >"$MACHINES_DIRECTORY/$1/root$2"; }

# instance PRIORITY [LINES]: prints the VRRP instance of the VIP.
instance() {
    printf '%s\n' 'vrrp_instance web {' 'interface eth0' 'virtual_router_id 51' "priority $1" "${2:-}" \
        'virtual_ipaddress {' 192.0.2.205/24 '}' '}'
}

# with_haproxy NAME PRIORITY: the script starts HAProxy, and needs more rights than the unit of lvsd has.
with_haproxy() {
    printf '#!/bin/sh\npidof haproxy >/root/haproxy.pids || /usr/sbin/haproxy -D -f /etc/haproxy/haproxy.cfg\n' | write_file "$1" /etc/keepalived/check
    in_machine "$1" chmod 755 /etc/keepalived/check
    printf 'vrrp_script proxy {\nscript /etc/keepalived/check\ninterval 5\nfall 2\n}\n'
    instance "$2" $'track_script {\nproxy\n}'
}

with_services() {
    instance "$2"
    printf '%s\n' 'virtual_server 192.0.2.205 80 {' 'protocol TCP' 'lb_algo rr' 'lb_kind DR' 'delay_loop 5'
    printf 'real_server 192.0.2.%s 80 {\nTCP_CHECK {\n}\n}\n' 220 221
    echo '}'
}

start_traffic() {
    start_load 0.2
    ip netns exec client perl scripts/guest/arp-owners eth0 192.0.2.99 192.0.2.205 "$work/load" >"${work:?}/owners" &
    watcher=$!
}

# check_traffic WHAT: a planned move loses at most one request for the address.
check_traffic() {
    local gap
    check_load "$1"
    wait "$watcher"
    check "one machine at a time has answered during $1" sh -c "grep -q owner $work/owners && ! grep conflict $work/owners"
    gap=$(awk '/request/ { if (silent > most) most = silent; silent++ } /owner/ { silent = 0 } END { print most + 0 }' "$work/owners")
    check "the longest gap had $gap unanswered requests of ARP" test "$gap" -le 1
}

# switch_to_lvsd: the commands of docs/migration/steps.md.
switch_to_lvsd() {
    local leader proxy
    proxy=$(in_machine lb1 pidof haproxy || :)
    cp "$MACHINES_DIRECTORY"/lb2/root/etc/keepalived/keepalived.conf "$MACHINES_DIRECTORY"/lb1/root/root/lb2.conf
    check "the import needs no work" on_machine "$(commands docs/migration/steps.md '## 1. Import' | grep -v '^scp')"
    start_traffic
    # The job empties the file too late to hide the command of an earlier switch.
    : >"$work/leader"
    in_machine lb1 lvsd migrate keepalived >"$work/leader" 2>&1 &
    leader=$!
    wait_for "lb1 prints the command for lb2" grep '^  lvsd migrate' "$work/leader"
    check "lb2 switches" in_machine lb2 sh -c "$(grep '^  lvsd migrate' "$work/leader")"
    check "lb1 switches" wait $leader
    sed 's/^/        /; s/lvsd1-.*/TOKEN/' "$work/leader"
    wait_for "the pair is healthy" in_machine lb1 lvsd status
    check_traffic "the switch"
    check "no server of a script has ended" test "$(in_machine lb1 pidof haproxy || :)" = "$proxy"
    check "the cluster is joined" in_machine lb2 grep -c 'key = ' /etc/lvsd/lvsd.toml
}

lose_the_owner() {
    stop_machine lb1
    wait_for "lb2 takes the VIP over" has_vip lb2
    wait_for "a client gets an answer" first_request
    check "lb1 starts again" boot_machine lb1 192.0.2.21
    ip -n lb1 route add default via 192.0.2.1
    wait_for "the VIP returns to lb1" has_vip lb1
    wait_for "the pair is healthy" in_machine lb1 lvsd status
}

go_back() {
    start_traffic
    check "lb1 goes back" in_machine lb1 lvsd migrate --back keepalived
    wait_for "keepalived has the VIP" sh -c "! ip -n lb1 address show dev lo | grep 192.0.2.205"
    check "lb2 goes back" in_machine lb2 lvsd migrate --back keepalived
    check_traffic "the way back"
    check "lb1 has the VIP" has_vip lb1
}

# migrate_pair FUNCTION: the function prints the keepalived.conf of a machine.
migrate_pair() {
    local pair
    for pair in lb1:150 lb2:100; do
        "$1" "${pair%:*}" "${pair#*:}" | write_file "${pair%:*}" /etc/keepalived/keepalived.conf
        check "${pair%:*}: keepalived starts ${1/_/ }" in_machine "${pair%:*}" systemctl restart keepalived
    done
    wait_for "keepalived has the VIP on lb1" sh -c "ip -n lb1 address | grep 192.0.2.205 && ! ip -n lb2 address | grep 192.0.2.205"
    wait_for "a client gets an answer" first_request
    switch_to_lvsd
    lose_the_owner
    go_back
}

test_migrations() {
    local name
    modprobe -a ip_vs ip_vs_rr nf_tables
    # shellcheck disable=SC2034 # for on_machine
    machine=lb1
    for name in lb1 lb2; do
        start_machine $name debian12 "192.0.2.2${name#lb}"
        ip -n $name route add default via 192.0.2.1
        cp "${packages:?}/lvsd_1.0.0-1_amd64.deb" "$MACHINES_DIRECTORY/$name/root/root"
        check "$name: the packages can be installed" in_machine $name apt-get install haproxy keepalived /root/lvsd_1.0.0-1_amd64.deb
        printf '%s\n' 'listen web' 'bind :80' 'timeout connect 5s' 'timeout client 5s' 'timeout server 5s' 'server web1 192.0.2.220:80' |
            write_file $name /etc/haproxy/haproxy.cfg
        check "$name: no unit runs HAProxy" in_machine $name systemctl disable --now haproxy
    done
    migrate_pair with_haproxy

    for name in web1 web2; do
        ip netns exec $name sh -c 'echo 1 >/proc/sys/net/ipv4/conf/all/arp_ignore; echo 2 >/proc/sys/net/ipv4/conf/all/arp_announce'
        ip -n $name address add 192.0.2.205/32 dev lo
    done
    for name in lb1 lb2; do
        # shellcheck disable=SC2016 # the machine expands this
        check "$name: HAProxy and the keys are gone" in_machine $name sh -c 'systemctl stop keepalived; kill $(pidof haproxy); rm /etc/lvsd/authkeys'
    done
    migrate_pair with_services
    stop_machine lb1
    stop_machine lb2
}
