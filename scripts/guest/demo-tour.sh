# shellcheck shell=bash
# The tour of the demo: four faults and their effects. Each sentence is printed only after its claim was verified at the client, in the
# kernel or in lvsd's JSON. tests/tour checks that the story fits on one screen.
: "${work:?}" "${url:?}"

# Two rounds of the scheduler.
SAMPLE_REQUESTS=12
# Below the ports that the kernel chooses for the other requests.
DOWNLOAD_PORT=20000

tour() {
    allow_apply
    start_requests
    introduce
    stop_web_server
    apply_typing_error
    cut_off_during_download
    lose_heartbeats
}

allow_apply() {
    local fingerprint name
    fingerprint=$(on lb1 lvsd allow-apply --json | jq -r .fingerprint) || give_up "lb1 does not allow apply"
    for name in lb2 lb3; do verify "$name does not allow apply" on "$name" lvsd allow-apply "$fingerprint"; done
    wait_until_healthy
}

introduce() {
    local keepalive deadtime interval fall default_keepalive default_deadtime
    on lb1 lvsd check --print >"$work/settings"
    keepalive=$(setting keepalive)
    deadtime=$(setting deadtime)
    interval=$(setting interval)
    fall=$(setting fall)

    edit_copy '/^keepalive/d; /^deadtime/d'
    on lb1 lvsd check --print /etc/lvsd/new.toml >"$work/settings"
    default_keepalive=$(setting keepalive)
    default_deadtime=$(setting deadtime)

    title "A client keeps sending requests to one address, the VIP. Director lb1 owns it."
    echo "Timers: heartbeats every $keepalive, deadtime $deadtime (the defaults are $default_keepalive and $default_deadtime)."
    echo "Web servers are checked every $interval, and are down after $fall failed checks."
}

stop_web_server() {
    local nginx start duration before removal failed
    title "1. A web server fails: nginx stops on web3"
    nginx=$(on web3 cat /run/nginx.pid)
    verify "lb1 does not use web3" uses_web3
    before=$(last_request)
    start=$(now)
    kill "$nginx"
    wait_for "lb1 still uses web3" not uses_web3
    duration=$(seconds_since "$start")
    removal=$(last_request)
    verify_served_after "$removal"
    failed=$(count_failed "$before" "$removal")
    result "lb1 took web3 out within $duration. Until then, $failed of $((removal - before)) requests failed."

    start=$(now)
    on web3 nginx
    wait_for "web3 does not answer the client" has_answer_after "$removal" web3
    duration=$(as_seconds $(($(first_answer_after "$removal" web3) - start)))
    result "The next $SAMPLE_REQUESTS were all answered. Restarted, web3 served again after $duration."
    wait_until_healthy
}

apply_typing_error() {
    local before files failing status=0
    title '2. A typing error: a new file makes the check expect "helo" instead of "hello"'
    edit_copy 's/"hello"/"helo"/'
    files=$(file_checksums) || give_up "a director does not report its file"
    before=$(last_request)
    on lb1 lvsd apply /etc/lvsd/new.toml --json >"$work/apply.log" || status=$?
    on lb1 rm /etc/lvsd/new.toml
    verify "apply has ended with the status $status" test $status = 1
    verify "apply has not refused the file for its check" \
        json_holds '.outcome == "refused" and any(.nodes[]; .emptied == ["http"])' <"$work/apply.log"
    failing=$(jq '[.nodes[].tried[].results[] | select(.verdict == "fail").realserver] | unique | length' "$work/apply.log")
    result "lvsd apply tried the check, saw $failing web servers fail it, and refused the file."

    verify "a director has changed its file" test "$(file_checksums)" = "$files"
    verify_served_after "$before"
    result "No director changed its configuration, and no request failed."
}

cut_off_during_download() {
    local original=/var/www/demo/big size=$((2 * 1024 * 1024)) download name before percent successor gap
    title "3. A director is cut off: lb1 loses its network during a download"
    # In a file of zeros, misplaced data would go unnoticed.
    head -c $size /dev/urandom >$original
    on client curl -sS --fail --no-buffer --max-time 90 --local-port $DOWNLOAD_PORT "${url}big" >"$work/download" 2>"$work/download.log" &
    download=$!
    # A connection survives a failure only once the other directors have its copy, which takes up to three seconds.
    for name in lb2 lb3; do wait_for "$name has no copy of the download's connection" knows_download $name; done

    verify "lb1 does not own the VIP" owns lb1
    before=$(last_request)
    cut_off lb1
    percent=$(($(stat -c %s "$work/download") * 100 / size))
    verify "the download ended before lb1 was cut off" test $percent -lt 100
    successor=$(wait_for_takeover)
    gap=$(longest_gap_after "$before")
    result "$successor took over the VIP. The client got no answer for $gap."

    verify "the download broke" wait $download
    verify "the download is damaged" cmp $original "$work/download"
    result "The download went on from $percent % in the same connection, and arrived intact."
    reconnect lb1
    wait_until_healthy
}

lose_heartbeats() {
    local watcher successor before gap
    title "4. Heartbeats are lost: lb1 is the owner again, and a firewall drops them"
    # After a second failure of lb1, flap damping would delay the return of the VIP.
    verify "the first failure of lb1 cannot be cleared" on lb1 lvsd vip cleanup web lb1
    touch "$work/watching"
    on router scripts/guest/arp-owners eth1 192.168.71.99 192.168.71.205 "$work/watching" >"$work/owners" &
    watcher=$!
    wait_for "lb1 does not answer ARP" has_answered_arp lb1

    before=$(last_request)
    on lb1 nft -f - <<'END'
table inet tour {
    chain input { type filter hook input priority 0; udp dport 694 drop; }
    chain output { type filter hook output priority 0; udp dport 694 drop; }
}
END
    successor=$(wait_for_takeover)
    gap=$(longest_gap_after "$before")
    wait_for "lb1 still claims a majority" lacks_majority lb1
    wait_for "$successor does not answer ARP" has_answered_arp "$successor"
    result "Without a majority, lb1 gave up the VIP. $successor served after a gap of $gap."

    on lb1 nft delete table inet tour
    wait_until_healthy
    rm "$work/watching"
    verify "the ARP requests have stopped early" wait $watcher
    verify "the VIP had two owners" not grep '^conflict' "$work/owners"
    result "Never two owners: of $(grep -c '^request' "$work/owners") ARP requests for the VIP, none got two answers."
}

result() { echo "   $1"; }

# verify PROBLEM COMMAND...: ends the demo unless the command succeeds.
verify() { "${@:2}" >"$work/last" 2>&1 || give_up "$1"; }

not() { ! "$@"; }

# json_holds FILTER: unlike `jq --exit-status` of Debian 12, fails also without input.
json_holds() { [ "$(jq "$1")" = true ]; }

# Times are in microseconds.
now() { echo "${EPOCHREALTIME/./}"; }
seconds_since() { as_seconds $(($(now) - $1)); }

# as_seconds DURATION: rounds up, so that no figure is better than its measurement.
as_seconds() {
    local tenths=$((($1 + 99999) / 100000))
    echo "$((tenths / 10)).$((tenths % 10)) s"
}

# setting KEY: prints a value from the last `lvsd check --print`.
setting() { grep -m 1 -oP "\\b$1 += \"?\\K[\\w.]+" "$work/settings" || give_up "lvsd check --print lacks $1"; }

# edit_copy SCRIPT: writes new.toml on lb1, as a copy of its configuration that sed has edited.
edit_copy() {
    on lb1 cp /etc/lvsd/lvsd.toml /etc/lvsd/new.toml
    on lb1 sed -i "$1" /etc/lvsd/new.toml
}

# file_checksums: prints the checksums of the stored and of the active file of each director.
file_checksums() {
    local name
    for name in $DIRECTORS; do on "$name" sha256sum /etc/lvsd/lvsd.toml; done
    for name in $DIRECTORS; do status_of "$name" || exit; done | jq .config.sha256
}

# status_of DIRECTOR: the exit status 2 only says that the director has problems.
status_of() { on "$1" lvsd status --json || [ $? = 2 ]; }

lacks_majority() { status_of "$1" | json_holds '.cluster.quorate == false'; }
uses_web3() { on lb1 ipvsadm -Ln | grep -E '192.168.71.222:80 +Masq +[1-9]'; }
knows_download() { on "$1" ipvsadm -Lnc | grep -E "ESTABLISHED +192.168.4.100:$DOWNLOAD_PORT "; }
has_answered_arp() { grep -x "owner $(on "$1" cat /sys/class/net/eth0/address)" "$work/owners"; }

other_owner() {
    local name
    for name in lb2 lb3; do owns $name && echo $name && return; done
}

# wait_for_takeover: waits until another director serves the client in the place of lb1, and prints its name.
wait_for_takeover() {
    wait_for "no other director has the VIP" other_owner
    wait_for "lb1 still has the VIP" not owns lb1
    wait_for "the client gets no answer" has_answer_after "$(last_request)" hello
    verify_served_after "$(last_request)"
    other_owner || give_up "the new owner has lost the VIP"
}

# The functions below name the client's requests by their numbers.
last_request() { tail -n 1 "$work/sent"; }

# ended_requests AFTER LAST
ended_requests() { awk -v after="$1" -v last="$2" '$1 > after && $1 <= last' "$work/answers"; }
have_ended() { [ "$(ended_requests "$1" "$2" | wc -l)" = $(($2 - $1)) ]; }

# has_answer_after REQUEST TEXT
has_answer_after() { ended_requests "$1" "$(last_request)" | grep "$2"; }

# first_answer_after REQUEST TEXT: prints the client's own time of that answer. A slow guest notices the answer much later.
first_answer_after() { has_answer_after "$1" "$2" | awk 'NR == 1 { print $2 }'; }

# count_failed AFTER LAST: waits for the end of these requests, since failures can take longer than answers.
count_failed() {
    wait_for "requests of the client hang" have_ended "$1" "$2"
    ended_requests "$1" "$2" | awk '!/hello/ { failed++ } END { print failed + 0 }'
}

# verify_served_after REQUEST: all later requests until now must be answered, and the next SAMPLE_REQUESTS too.
verify_served_after() {
    local last failed
    last=$(($(last_request) + SAMPLE_REQUESTS))
    failed=$(count_failed "$1" $last) || exit
    verify "$failed of $((last - $1)) requests failed although the service should work" test "$failed" = 0
}

# longest_gap_after REQUEST: prints the longest time between two answers. A gap can begin before this request.
longest_gap_after() {
    as_seconds "$(grep hello "$work/answers" | sort -n -k 2 | awk -v after="$1" '
        $1 >= after && previous && $2 - previous > longest { longest = $2 - previous }
        { previous = $2 }
        END { printf "%d", longest }')"
}
