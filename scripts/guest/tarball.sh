# shellcheck shell=bash
# The part of system-tests that runs the installer of the tarball.
installer=/usr/lib/lvsd-installer/install

# has_error TEXT COMMANDS: whether these fail on the machine with this text, and change no file of the system.
has_error() {
    system_files >"${work:?}/unchanged"
    ! on_machine "$2" >"$work/error" 2>&1 && grep -F "$1" "$work/error" && system_files | diff "$work/unchanged" -
}

# system_files: lists what the installer could change, with the times of files.
system_files() { in_machine "${machine:?}" find /usr/{sbin,lib,share} /etc -type d -printf '%p\n' -o -printf '%p %T@\n' | sort; }

install_from_tarball() {
    on_machine "$(commands docs/start/installation.md '## Any Linux with systemd')" &&
        on_machine "$(readme_after 'apt install')"
}

# new_machine NAME: boots a machine with nftables, and with the tarballs in root's home directory.
new_machine() {
    machine=$1
    start_machine "$1" debian13 192.0.2.21
    cp "${packages:?}/lvsd-${version:?}-amd64.tar.gz" "$MACHINES_DIRECTORY/$1/root/root"
    check "$1: nftables can be installed" in_machine "$1" apt-get install --no-install-recommends nftables
}

# check_removal: removes lvsd, and compares the machine with $work/before.
check_removal() {
    check "lvsd can be removed" on_machine "$(commands docs/guides/removal.md 'The installer of a tarball')"
    in_machine "$machine" sh -c 'ip address show dev eth0; cat /proc/net/ip_vs; nft list tables; ls /run; ps -e' >"$work/kernel" 2>&1 || true
    check "the machine still has its own address" grep -F 192.0.2.21/ "$work/kernel"
    check "its addresses, services, rules and processes are gone" fails grep -e 192.0.2.205 -e TCP -e lvsd "$work/kernel"
    files | sort | comm -3 "$work/before" - | tr -d '\t' >"$work/left"
    check "only the configuration and the state are left, with their users" \
        fails grep -vE '^(/(etc|var/lib)/lvsd(/|$)|_lvsd|/etc/(\.pwd\.lock|[a-z]+-)$|/root/|/var/(log/journal|tmp)/|/tmp/)' "$work/left"
    check "the configuration is among them" grep -x /etc/lvsd/lvsd.toml "$work/left"
}

# test_tarball: installs lvsd, and removes it after a restart.
test_tarball() {
    new_machine tarball
    install_with install_from_tarball
    check "the manual and the completions are there" in_machine tarball ls /usr/share/{man/man8/lvsd.8.gz,bash-completion/completions/lvsd}
    stop_machine tarball
    check "the machine starts again" boot_machine tarball 192.0.2.21
    wait_for "a client gets an answer" first_request
    check_removal
    check "the rest can be purged" on_machine "lvsd-$version/install --purge"
    check "no user and no directory is left" fails grep -v ^/root/ <(files | grep lvsd)
    stop_machine tarball
}

# install_former_program: installs 0.4.0 as its manual said.
install_former_program() {
    local root=$MACHINES_DIRECTORY/$machine/root
    install -m 755 "${FORMER_PROGRAM:?}" "$root/usr/sbin/lvsd" &&
        install -m 644 tests/compatibility/928e853/*.service "$root/etc/systemd/system" &&
        install -m 644 -D packaging/debian/lvsd.sysusers "$root/etc/sysusers.d/lvsd.conf" &&
        sed 's/^d- /d /' packaging/debian/lvsd.tmpfiles | install -m 644 -D /dev/stdin "$root/etc/tmpfiles.d/lvsd.conf" &&
        on_machine 'systemd-sysusers && systemd-tmpfiles --create lvsd.conf && systemctl daemon-reload && systemctl enable lvsd' &&
        on_machine "$(readme_after 'apt install')"
}

# shellcheck disable=SC2016 # the machine's shell expands it
runs_installed_program() { on_machine 'cmp "/proc/$(systemctl show --property MainPID --value lvsd)/exe" lvsd-1.0.0/files/usr/sbin/lvsd'; }

test_witness_by_tarball() {
    check "a former director can become a witness" on_machine "lvsd-1.0.0/install && lvsd release && systemctl disable --now lvsd &&
        echo '[cluster]
name = \"web\"
nodes = [{ name = \"lb1\", links = [\"192.0.2.22\"] }, { name = \"upgrade\", links = [\"192.0.2.21\"], role = \"witness\" }]' >>/etc/lvsd/lvsd.toml &&
        printf 'auth 1\n1 sha256 the secret of this test\n' | install -m 600 -o _lvsd-witness /dev/stdin /etc/lvsd/authkeys &&
        chmod 644 /etc/lvsd/lvsd.toml && systemctl enable --now lvsd-witness"
    check "an upgrade restarts the witness" on_machine "lvsd-1.0.0/install 2>&1 | grep restarted && systemctl is-active lvsd-witness"
    check "the witness can be removed" on_machine "$installer --remove"
    check "a new installation is a witness again" on_machine "lvsd-1.0.0/install && systemctl is-enabled lvsd-witness && ! systemctl is-enabled lvsd"
}

# test_upgrade_by_tarball: replaces 0.4.0 under load, and tries what the installer must refuse.
test_upgrade_by_tarball() {
    local root=$MACHINES_DIRECTORY/upgrade/root
    new_machine upgrade
    mkdir -p "$root"/etc/{sysusers.d,tmpfiles.d}
    install_with install_former_program
    on_machine "tar -xf lvsd-1.0.0-amd64.tar.gz"
    start_load 0.5
    check "a file that the new version refuses prevents the upgrade" has_error "refuses the configuration" \
        "cp -p /etc/lvsd/lvsd.toml good; echo '[[servise]]' >>/etc/lvsd/lvsd.toml; lvsd-1.0.0/install || ! cp -p good /etc/lvsd/lvsd.toml"
    check "so does a full disk" has_error "cannot copy the files" \
        "unshare --mount sh -c 'mount -t tmpfs -o size=8k full /usr/share/doc && lvsd-1.0.0/install'"
    check "0.4.0 can be upgraded" on_machine lvsd-1.0.0/install
    check "the new program runs" runs_installed_program
    check "it has the new unit" on_machine 'systemctl show --property FragmentPath lvsd | grep /lib/systemd && systemctl is-enabled lvsd'
    # Without the many documents, the further installations are also faster.
    check "a later version can lack files" on_machine "rm -r lvsd-1.0.0/files/usr/share/{doc,man} && lvsd-1.0.0/install"
    check "these files are gone" test ! -e "$root/usr/share/man/man8/lvsd.8.gz"
    check_load "the upgrades"
    check_removal

    on_machine lvsd-1.0.0/install
    cp "$packages/lvsd_1.0.0-1_amd64.deb" "$root/root"
    check "a package replaces the tarball" on_machine "dpkg --install lvsd_1.0.0-1_amd64.deb && test ! -e $installer"
    check "the installer does not overwrite the package" has_error "belongs to the package lvsd" lvsd-1.0.0/install
    check "it does not remove the package" has_error "belongs to the package lvsd" "lvsd-1.0.0/install --purge"
    in_machine upgrade dpkg --remove lvsd
    check "it names the masks of a removed package" has_error "systemctl unmask" lvsd-1.0.0/install
    in_machine upgrade systemctl unmask lvsd lvsd-witness
    test_witness_by_tarball
    stop_machine upgrade
}
