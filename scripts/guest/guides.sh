# shellcheck shell=bash
# The part of system-tests that follows four guides on new machines with Debian 12. It does what their prose asks for, such as a power cut,
# and checks what their output does not show.
. scripts/guest/markdown.sh
lb1=$MACHINES_DIRECTORY/lb1/root lb2=$MACHINES_DIRECTORY/lb2/root witness=$MACHINES_DIRECTORY/witness/root

status_has() { { in_machine "$1" lvsd status --json || :; } | grep -cE "$2"; }
has_vip() { ip -n "$1" address show dev eth0 | grep -F "${2:-192.0.2.205}"; }
answers() { first_request | grep "$1"; }
main_pid() { in_machine lb1 systemctl show --property MainPID --value lvsd; }
all_have() {
    cmp "$1" "$lb1/etc/lvsd/lvsd.toml" && cmp "$1" "$lb2/etc/lvsd/lvsd.toml" && status_has witness "$(sha256sum <"$1" | cut -c1-64)"
}

# both_show TEXT: whether the status of each director has this text.
both_show() {
    local name
    for name in lb1 lb2; do
        { in_machine $name lvsd status || :; } | grep -cF "$1" || return 1
    done
}

# has_status_page FILE: whether the machine serves the page at the address that this document tells its reader to open.
has_status_page() {
    in_machine "$machine" curl -fsS "$(sed -n 's/.*open <\(http:[^>]*\)>.*/\1/p' "$1")" | grep -c '<title>'
}

first_director() {
    install -D -t "$lb1/root/target/package" "${packages:?}/lvsd_1.0.0-1_amd64.deb"
    files | sort >"${work:?}/before"
    open_guide docs/start/first-director.md
    follow_guide "Preview the changes"
    check "the file has no warnings" fails grep warning "$work/output"
    follow_guide
    check "lb1 serves the status page" has_status_page docs/start/first-director.md
}

pair_with_witness() {
    local drop_in=etc/systemd/system/lvsd.service.d/allow-apply.conf
    start_machine lb2 debian12 192.0.2.22
    start_machine witness debian12 192.0.2.23
    cp "$packages/lvsd_1.0.0-1_amd64.deb" "$lb2/root"
    cp "$packages/lvsd_1.0.0-1_amd64.deb" "$witness/root"
    open_guide docs/start/pair-with-witness.md
    follow_guide "Create the cluster"
    start_load 0.5
    follow_guide "Join the witness"
    check "lb2 asks for a third node" grep "no failover yet" "$work/output"
    check "its unit gets write access" cmp "$lb1/$drop_in" "$lb2/$drop_in"
    follow_guide "Try a planned move"
    check "the unit of the witness is enabled" in_machine witness systemctl is-enabled lvsd-witness
    check "the unit of a director is not" fails in_machine witness systemctl is-enabled lvsd
    check "its files are private" diff <(printf '%s\n' root:640 _lvsd-witness:600 _lvsd-witness:600) \
        <(in_machine witness stat -c %U:%a /etc/lvsd/{lvsd.toml,authkeys} /var/lib/lvsd-witness/node.key)
    wait_for "all three nodes vote" status_has lb1 '"votes": ?3'
    check_load "init and the joins"
    follow_guide "Try a failure"
    wait_for "lb2 has the VIP" has_vip lb2
    stop_machine lb2
    wait_for "lb1 takes the VIP over" has_vip lb1
    follow_guide "Bring the director back"
    check "lb2 starts again" boot_machine lb2 192.0.2.22
    follow_guide
    check "these guides have run the README's installation" guides_have "$(commands README.md '**Install it**' | grep '^apt')"
    check "they have run its commands for failover" guides_have "$(commands README.md '**Add failover**')"
}

allow_apply_again() {
    local fingerprint pid
    fingerprint=$(in_machine lb1 lvsd allow-apply --print) pid=$(main_pid)
    check "the witness refuses another fingerprint" fails in_machine witness lvsd allow-apply "0$fingerprint"
    check "the witness accepts the right one" in_machine witness lvsd allow-apply "$fingerprint"
    check "the director allows apply again" in_machine lb1 lvsd allow-apply "$fingerprint"
    check "that restarts nothing" test "$(main_pid)" = "$pid"
}

daily_changes() {
    local connection
    # In place of a restart over ssh, the web server fails its requests for a second.
    install /dev/stdin "$lb1/usr/bin/ssh" <<'END'
#!/bin/sh
cd "/srv/$1" && mv index.html away && sleep 1 && mv away index.html
END
    open_guide docs/guides/daily-changes.md
    wait_for "both directors hear all nodes" both_show "3 of 3 voters heard"
    wait_for "both directors use both realservers" both_show "2/2 serving"
    start_load 0.5
    follow_guide "Change a setting"
    wait_for "web3 gets clients" answers web3
    wait_for "both directors use web3" both_show "3/3 serving"
    cp "$lb1/root/new.toml" "$work/old.toml"
    follow_guide Undo
    wait_for "all nodes have the new file" all_have "$lb1/root/new.toml"
    check "the units can store a new key" in_machine lb1 lvsd cluster rotate-key
    in_machine witness systemctl stop lvsd-witness
    wait_for "the witness has left" both_show "2 of 3 voters heard"
    in_machine witness systemctl start lvsd-witness
    wait_for "the witness has returned" both_show "3 of 3 voters heard"
    check "the witness starts with the received file" all_have "$lb1/root/new.toml"
    wait_for "the status has no problems" in_machine lb1 lvsd status
    follow_guide Deploy
    wait_for "all nodes have the old file" all_have "$work/old.toml"
    follow_guide "Find out why"
    check_load "the changes and the deployment"

    mv "$work"/web/web2/{index.html,away}
    follow_guide "See who is connected"
    wait_for "both directors have removed web2" both_show "2/3 serving"
    mv "$work"/web/web2/{away,index.html}
    wait_for "both directors use web2 again" both_show "3/3 serving"
    mkfifo "$work/moved"
    # shellcheck disable=SC2016 # the client's shell expands it
    ip netns exec client bash -c 'exec 4<>"$0" 3<>/dev/tcp/192.0.2.205/80 && read -r <&4 &&
        printf "GET / HTTP/1.0\r\n\r\n" >&3 && timeout 30 grep -q "hello from" <&3' "$work/moved" &
    connection=$!
    follow_guide "End the maintenance"
    wait_for "lb2 has the VIP" has_vip lb2
    echo 1<>"$work/moved"
    check "an open connection has moved with the VIP" wait $connection
    check "lvsd restarts on lb1" in_machine lb1 systemctl restart lvsd
    check "a client gets an answer from the rebooted lb2" first_request
    follow_guide
}

test_guides() {
    machine=lb1
    start_machine lb1 debian12 192.0.2.21
    first_director
    check "lb1 can be upgraded from the archive" upgrade_from_apt
    pair_with_witness
    cp "$witness/etc/lvsd/lvsd.toml" "$work/witness.toml"
    allow_apply_again
    daily_changes
    check "the witness turns apply off" in_machine witness lvsd allow-apply --off
    check "its own file is unchanged" cmp "$work/witness.toml" "$witness/etc/lvsd/lvsd.toml"
    stop_machine lb2
    wait_for "lb1 has the VIP before its removal" has_vip lb1
    remove_with purge
    check "no drop-in is left" fails compgen -G "$lb1/etc/systemd/system/lvsd*.d"
    stop_machine lb1
    stop_machine witness
}

# Each of the next two needs a guest of its own.
test_floating_address_without_modules() {
    printf 'install %s /bin/false\n' ip_vs nf_tables >/etc/modprobe.d/absent.conf
    # The guest's own table keeps the module in use.
    chroot /mnt nft delete table inet keep
    modprobe --remove nf_tables
    test_floating_address
    check "the kernel has had neither IPVS nor nftables" fails grep -E '^(ip_vs|nf_tables) ' /proc/modules
}

test_floating_address_in_containers() {
    modprobe -a ip_vs nf_tables
    UNPRIVILEGED=1 test_floating_address
}

# The guest itself is the router that breaks the tie.
test_floating_address() {
    local vip=192.0.2.210 name
    machine=proxy1
    start_machine proxy1 debian12 192.0.2.21
    start_machine proxy2 debian12 192.0.2.22
    for name in proxy1 proxy2; do
        ip -n "$name" route add default via 192.0.2.1
        cp "$packages/lvsd_1.0.0-1_amd64.deb" "$MACHINES_DIRECTORY/$name/root/root"
    done
    open_guide docs/start/floating-address.md
    follow_guide "Form the pair"
    check "the file has no warnings" fails grep warning "$work/output"
    follow_guide "Switch a machine off"
    wait_for "HAProxy passes on proxy1 again" in_machine proxy1 lvsd status
    check "the VIP has stayed on proxy2" has_vip proxy2 $vip
    check "proxy1 has given it up" fails has_vip proxy1 $vip
    check "a client gets an answer from proxy2" ip netns exec client chroot /mnt curl -fsS -m 30 http://$vip/
    stop_machine proxy2
    wait_for "proxy1 wins the tie" has_vip proxy1 $vip
    follow_guide
    check "proxy2 starts again" boot_machine proxy2 192.0.2.22
    wait_for "proxy2 returns to the cluster" in_machine proxy2 lvsd status
    stop_machine proxy1
    stop_machine proxy2
}
