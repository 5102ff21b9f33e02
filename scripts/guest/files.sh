# shellcheck shell=bash
# Copies files of this machine into the guest's memory. There, they take no time to read, and the guest needs no other access to this
# machine.

# The Debian packages that every guest needs.
# shellcheck disable=SC2034 # for the scripts that source this file
LAB_PACKAGES="busybox-static cpio kmod nftables qemu-system-x86 xz-utils zstd"

# The Debian packages that packet tests use. Their dependencies are added.
TEST_PACKAGES="bird2 busybox-static curl dmsetup e2fsprogs frr ipvsadm iproute2 iputils-arping iputils-ping keepalived kmod ldirectord libnss-systemd
    iptables mon mount nftables nginx-light openssl procps psmisc python3 systemd tcpdump util-linux vsftpd"

# The version of PostgreSQL in this machine's Debian.
export LVSD_POSTGRESQL=15
[ "$(os_release VERSION_ID)" != 13 ] || LVSD_POSTGRESQL=17

# test_packages: prints TEST_PACKAGES and, for the long tests, the dependencies of firewalld.
test_packages() { echo "$TEST_PACKAGES ${LVSD_LONG_TESTS:+dbus-daemon python3-firewall python3-nftables}"; }

# package_files: lists the files of these packages.
package_files() {
    local essential
    essential=$(dpkg-query -W -f '${Essential} ${Package}\n' | sed -n 's/^yes //p')
    # Debian's /bin, /lib and so on are links to folders in /usr.
    # shellcheck disable=SC2046,SC2086 # lists of words
    apt-cache depends --recurse --installed --no-{recommends,suggests,conflicts,breaks,replaces,enhances} \
        $essential $(test_packages) | grep '^[a-z0-9]' | sort -u | { xargs dpkg-query -L 2>/dev/null || true; } |
        grep '^/' | grep -vE '^/usr/share/(doc|info|locale|man)/' | sed -E 's,^/(s?bin|lib(64)?)(/|$),/usr/\1\3,'
    find /bin /sbin /lib /lib64 /usr/bin/which /etc/alternatives/which
    # Without its compiled modules, Python needs many seconds to start in the guest.
    find /usr/lib/python3.* -name '*.pyc'
    # The alternatives can belong to any package. Not every user can read all folders.
    find /etc -xdev -path /etc/alternatives/\* -prune -o -print 2>/dev/null || true
}

# postgresql_files: lists what a PostgreSQL server needs. The dependencies of its package would add all of LLVM to each guest.
postgresql_files() {
    local programs=(/usr/lib/postgresql/"$LVSD_POSTGRESQL"/{bin/{initdb,pg_ctl,postgres,psql},lib/{dict_snowball,libpqwalreceiver,plpgsql}.so})
    find "${programs[@]}" /usr/share/postgresql/"$LVSD_POSTGRESQL" -name man -prune -o -print
    ldd "${programs[@]}" | sed -nE 's,.* => (/usr)?(/[^ ]+) .*,/usr\2,p'
}

# test_files: lists the files of this machine that packet tests use. The archive stays in `target`, so it must have no secret of the system.
test_files() {
    { package_files && postgresql_files; } | scripts/guest/public-files
    project_files | while IFS= read -r file; do printf '%s\n' "$PWD/$file"; done
    find "$PWD"/target/lab "$PWD"/target/samples/{firewalld,keepalived,ldirectord,mon,ufw}
    jq -r '."rust-binaries"[] | select(."binary-name" | IN("lab", "kernel", "cluster")) | ."binary-path"' target/lab/binaries.json
    echo "$PWD/target/debug/lvsd"
    command -v cargo-nextest
}

# program_files PROGRAM...: lists these programs or files, the programs that scripts/guest/init needs, those through which lvsd starts
# monitor and alert programs, and what they need to run.
program_files() {
    local program path
    printf '%s\n' /{bin,dev,lib,lib64,proc,run,sbin,sys,tmp,var/run} /etc/{group,ld.so.cache,passwd,protocols,services}
    for program in /bin/{bash,sh} /sbin/modprobe busybox chroot ip nft tc /usr/bin/{choom,env,setpriv} "$@"; do
        path=$(type -P "$program" || realpath -qe "$program") || die "there is no program $program"
        realpath --no-symlinks "$path"
        # ldd fails for static programs.
        ldd "$path" 2>/dev/null | sed -nE 's,^[^/]*(/.*) \(0x.*,\1,p' || true
    done | sed -E 's,^/(s?bin|lib(64)?)/,/usr&,'
}

# archive_test_modules: sets TEST_MODULES to an archive of `test_modules`, which is made once for each kernel.
archive_test_modules() {
    TEST_MODULES=$CACHE/test-modules
    if [ ! -e "$TEST_MODULES" ]; then
        test_modules | archive >"$TEST_MODULES.new"
        mv "$TEST_MODULES.new" "$TEST_MODULES"
    fi
}

# archive_test_files: sets TEST_FILES to an archive of `test_files`, which is made once for each build.
archive_test_files() {
    TEST_FILES=target/test-files
    if [ ! $TEST_FILES -nt target/lab/binaries.json ]; then
        test_files | archive >$TEST_FILES.new
        mv $TEST_FILES.new $TEST_FILES
    fi
}

# existing: copies the names of files that exist.
existing() {
    local file
    while IFS= read -r file; do
        if [ -e "$file" ] || [ -L "$file" ]; then printf '%s\n' "$file"; fi
    done
}

# archive: reads a list of files, and writes an archive with these, where their links lead, and all folders above them. The
# kernel unpacks it to /root.
archive() {
    local top status=0
    top=$(mktemp -d)
    ln -s / "$top/root"
    tee "$top/list" | { xargs -d '\n' realpath -qe || true; } >"$top/targets"
    grep -hv '^/proc/' "$top/list" "$top/targets" | existing |
        awk -F/ '{ path = "root"; for (i = 2; i <= NF; i++) { path = path "/" $i; if (!seen[path]++) print path } }' >"$top/paths"
    (cd "$top" && cpio -o -H newc --quiet <paths) || status=$?
    rm -r "$top"
    return $status
}
