# shellcheck shell=bash
# Builds and caches what the guest boots from: Debian's kernel with its modules, and a small initrd.

# The values of LVSD_LAB_KERNEL: name, the package that depends on the kernel, and its suite.
KERNELS="6.1 linux-image-amd64 bookworm
6.12 linux-image-amd64 trixie
oldest linux-image-amd64 bullseye
newest linux-image-amd64 trixie-backports"

# The modules that are needed to mount the host's root.
BOOT_MODULES="virtio_pci virtio_console virtio_blk 9pnet_virtio 9p overlay ext4"

# Packages that the new Debian in the guest can install without a network: what lvsd needs, and what it replaces. mon is
# not in DEBIAN_TOOLS, since its installation runs chfn, which can fail in a chroot.
DEBIAN_DOWNLOADS="nftables iputils-ping ipvsadm mon"

# Packages that the new Debian has for the tests. An emulated guest would need two minutes to install them.
DEBIAN_TOOLS="catatonit,crun,curl,keepalived,libtime-period-perl,mon-client,msmtp-mta,podman,podman-compose,systemd-container"

# The roots of machines in the guest (scripts/guest/machines.sh): name, suite of Debian, what the machines have besides systemd, and what
# they can install besides the needs of lvsd. The last one installs packages as systems with RPM do.
MACHINES="debian12 bookworm curl haproxy,keepalived
debian13 trixie curl,openssh-server,python3-apt
rpm bookworm openssh-server,python3,dnf,rpm,nftables"

# prepare_image: sets CACHE, KERNEL, INITRD and MODULES; builds what is missing or damaged.
#
# Each kernel, and each version of this script and of `init`, has its own directory, so that other working trees can run their guests at
# the same time. Directories that were not used for a week are removed.
prepare_image() {
    local name package suite
    read -r name package suite < <(awk -v name="${LVSD_LAB_KERNEL:-6.1}" '$1 "" == name' <<<"$KERNELS") ||
        die "LVSD_LAB_KERNEL: there is no kernel $LVSD_LAB_KERNEL; use one of: $(cut -d ' ' -f 1 <<<"$KERNELS" | paste -sd ' ')"
    # shellcheck disable=SC2153 # common.sh sets CACHES
    CACHE=$CACHES/$(cat - scripts/guest/image.sh scripts/guest/init <<<"$name" | sha256sum | cut -c1-16)
    mkdir -p "$CACHE"
    exec 8>"$CACHES/lock"
    flock 8
    touch "$CACHE"
    find "$CACHES" -mindepth 1 -maxdepth 1 -type d -regex '.*/[0-9a-f]+' -mtime +7 -exec rm -rf {} +
    (cd "$CACHE" && sha256sum --status -c checksums 2>/dev/null) ||
        long_step "building the guest with the kernel $name, a download of about 100 MB" 1 build_image "$package" "$suite"
    exec 8>&-
    # shellcheck disable=SC2034 # for boot.sh
    KERNEL=$CACHE/vmlinux INITRD=$CACHE/initrd MODULES=$CACHE/root/lib/modules
}

# build_image PACKAGE SUITE: builds it with a kernel of KERNELS.
build_image() {
    rm -rf "$CACHE"
    mkdir "$CACHE"
    local version initrd=$CACHE/initrd.d module file
    download_kernel "$1" "$2"
    unpack_kernel
    version=$(ls "$CACHE/root/lib/modules")
    depmod -b "$CACHE/root" "$version"

    mkdir -p "$initrd"/{bin,dev,proc,sys,host,top,root,modules}
    cp /bin/busybox "$initrd/bin/"
    for module in $BOOT_MODULES; do
        modprobe -d "$CACHE/root" -S "$version" --show-depends "$module"
    done | awk '$1 == "insmod" && !seen[$2]++ { print $2 }' >"$CACHE/order"
    while read -r file; do
        cp "$file" "$initrd/modules/"
        basename "$file"
    done <"$CACHE/order" >"$initrd/modules/order"
    install -m 755 scripts/guest/init "$initrd/init"
    (cd "$initrd" && find . | cpio -o -H newc --quiet | gzip -1) >"$CACHE/initrd"
    # Another archive can follow at a multiple of four bytes.
    truncate -s %4 "$CACHE/initrd"
    rm -r "$initrd" "$CACHE/order"
    (cd "$CACHE" && find vmlinux initrd root/lib/modules/*/modules.dep root/lib/modules/*/kernel/net/netfilter/ipvs \
        -type f -exec sha256sum {} +) >"$CACHE/checksums"
}

# select_suite SUITE DIRECTORY: sets SUITE_OPTIONS to the options with which apt uses this suite of Debian. The lists of another suite than
# this machine's stay in the directory.
select_suite() {
    local apt=$2 mirror
    SUITE_OPTIONS=()
    mkdir -p "$apt"/{lists/partial,empty}
    if [ "$1" = "$(os_release VERSION_CODENAME)" ]; then
        update_lists
    else
        # shellcheck disable=SC2016 # apt expands its format
        mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
        echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${mirror:-http://deb.debian.org/debian} $1 main" >"$apt/list"
        SUITE_OPTIONS=(-o "Dir::Etc::sourcelist=$apt/list" -o "Dir::Etc::sourceparts=$apt/empty" -o "Dir::State::lists=$apt/lists"
            -o "Dir::Cache=$apt" -o Dir::State::status=/dev/null)
        apt-get "${SUITE_OPTIONS[@]}" update >"$apt/log" 2>&1 || die "apt cannot read the suite $1: $(tail -n 5 "$apt/log")"
    fi
}

# extract_packages SUITE DIRECTORY PACKAGE...: creates the directory with the files of these packages from a suite of Debian.
extract_packages() {
    local apt=$PWD/$2.new package
    rm -rf "$apt"
    select_suite "$1" "$apt"
    (cd "$apt" && apt-get "${SUITE_OPTIONS[@]}" download -q "${@:3}" >log 2>&1) || die "cannot download ${*:3} of $1: $(tail -n 5 "$apt/log")"
    for package in "$apt"/*.deb; do dpkg-deb -x "$package" "$apt/files"; done
    mv "$apt/files" "$2"
    rm -rf "$apt"
}

# prepare_oldest_nft: extracts nft 0.9.8 of Debian 11 to target/lab/oldest-nft, where scripts/guest/tests finds it.
prepare_oldest_nft() {
    [ ! -d target/lab/oldest-nft ] || return 0
    extract_packages bullseye target/lab/oldest-nft nftables libnftables1
    # The archive for the guests lacks the program.
    rm -rf target/test-files
}

# download_kernel PACKAGE SUITE: downloads the packages of a kernel to $CACHE/apt.
download_kernel() {
    local apt=$CACHE/apt image parts
    select_suite "$2" "$apt"
    image=$(LC_ALL=C apt-cache "${SUITE_OPTIONS[@]}" depends "$1" | awk '/Depends: linux-image-[0-9]/ { print $2 }' | sed -n 1p)
    [ -n "$image" ] || die "apt knows no kernel $1; run apt-get update to see why"
    # Newer kernels come in several packages.
    mapfile -t parts < <(LC_ALL=C apt-cache "${SUITE_OPTIONS[@]}" depends "$image" | awk '/Depends: linux-(base|binary|modules)-/ { print $2 }')
    (cd "$apt" && apt-get "${SUITE_OPTIONS[@]}" download -q "$image" "${parts[@]}" >log 2>&1) ||
        die "cannot download $image: $(tail -n 5 "$apt/log")"
}

# unpack_kernel: turns these packages into $CACHE/vmlinux and $CACHE/root/lib/modules, without the drivers of real hardware.
unpack_kernel() {
    local package files=$CACHE/apt/files modules=$CACHE/root/lib/modules
    for package in "$CACHE"/apt/*.deb; do dpkg-deb -x "$package" "$files"; done
    extract_kernel "$(find "$files" -type f -name 'vmlinuz*' -size +1M | sed -n 1p)" >"$CACHE/vmlinux"
    mkdir -p "$CACHE/root/lib"
    if [ -d "$files/lib/modules" ]; then mv "$files/lib/modules" "$modules"; else mv "$files/usr/lib/modules" "$modules"; fi
    rm -rf "$CACHE/apt" "$modules"/*/kernel/{sound,drivers/net/{ethernet,wireless}}
    find "$modules"/*/kernel/drivers -mindepth 1 -maxdepth 1 ! -name block ! -name char ! -name md ! -name net ! -name virtio -exec rm -r {} +
    # Packet tests need a scheduler that lvsd knows and the kernel lacks. Debian's Linux 6.1 lacks this one.
    rm -f "$modules"/*/kernel/net/netfilter/ipvs/ip_vs_twos.ko*
    # busybox cannot load compressed modules, and an emulated guest is slow at it.
    find "$modules" -name '*.ko.xz' -exec xz --decompress {} +
    # Verifying the signatures of modules takes an emulated guest ten seconds. Without its last 28 bytes, a module counts as unsigned.
    grep -rlZF --include='*.ko' '~Module signature appended~' "$modules" | xargs -0 truncate --size=-28
}

# test_modules: lists the modules of the kernel that packet tests use.
test_modules() {
    find "$MODULES" -type f | grep -vE '/kernel/(arch|fs|drivers/([^n]|net/.*/)|net/(bluetooth|mac80211|sunrpc|wireless))'
    find "$MODULES" -name loop.ko -o -name dm-mod.ko -o -name dm-delay.ko
}

# extract_kernel FILE: decompresses a kernel, which would take an emulated guest six seconds.
extract_kernel() {
    local start length
    # Source: Documentation/arch/x86/boot.rst. The payload follows the setup sectors, and ends with four bytes for its size.
    start=$((($(od -An -tu1 -j $((0x1f1)) -N 1 "$1") + 1) * 512 + $(od -An -tu4 -j $((0x248)) -N 4 "$1")))
    length=$(($(od -An -tu4 -j $((0x24c)) -N 4 "$1") - 4))
    # Debian's zstd also reads the format xz.
    dd if="$1" bs=1M iflag=skip_bytes,count_bytes skip=$start count=$length status=none | zstd --decompress
}

# prepare_disk FILE: writes a disk with a new Debian 12, and with the roots of MACHINES in /roots.
prepare_disk() {
    exec 8>"$CACHES/lock"
    flock 8
    [ -e "$CACHE/debian" ] || long_step "installing Debian on a disk of the guest" 3 build_disk
    exec 8>&-
    cp --sparse=always "$CACHE/debian" "$1"
}

build_disk() (
    need_packages e2fsprogs mmdebstrap
    root=$CACHE/debian.d jobs=()
    # The files belong to root, and would keep another user from removing the cache. An earlier attempt may have been killed.
    remove_roots() { as_root rm -rf --one-file-system "$root" "$root".*; }
    trap 'wait; remove_roots' EXIT
    remove_roots
    install_debian bookworm "$root" "$DEBIAN_TOOLS" "$DEBIAN_DOWNLOADS" & jobs+=($!)
    while read -r name suite packages downloads; do
        install_debian "$suite" "$root.$name" "$packages" "nftables iputils-ping ${downloads//,/ }" & jobs+=($!)
    done <<<"$MACHINES"
    for job in "${jobs[@]}"; do wait "$job" || die "cannot install Debian"; done
    as_root mkdir "$root/roots"
    while read -r name _; do as_root mv "$root.$name" "$root/roots/$name"; done <<<"$MACHINES"
    # systemd's generators look for disks and terminals at each `systemctl daemon-reload`, for three seconds. mon has only an init script.
    as_root find "$root/usr/lib/systemd/system-generators" -type f ! -name systemd-sysv-generator -delete
    # The tests start these tools themselves. Debian enables podman-restart, but the documented commands must do so.
    as_root find "$root"/etc/{systemd/system,rc?.d} -type l \( -name '*keepalived*' -o -name 'podman*' \) -delete
    as_root mke2fs -q -t ext4 -O ^metadata_csum -d "$root" "$CACHE/debian.new" 4G
    as_root chown "$(id -u)" "$CACHE/debian.new"
    mv "$CACHE/debian.new" "$CACHE/debian"
)

# install_debian SUITE DIRECTORY PACKAGES DOWNLOADS: installs a minimal Debian with systemd and these packages. Others are only downloaded.
# mmdebstrap passes a file descriptor to a shell that knows only those below 10.
install_debian() {
    local list unit
    as_root mmdebstrap --quiet --variant=minbase --include="systemd-sysv,dbus,kmod,iproute2,netbase,$3" --skip=cleanup/apt \
        --customize-hook="chroot \$1 apt-get install --download-only --no-install-recommends -y $4" \
        "$1" "$2" >"$2.log" 2>&1 8>&- 9>&- || { tail "$2.log" >&2; return 1; }
    # apt reads the descriptions of all packages each time, which takes several seconds in an emulated guest. Keep only those of the
    # downloaded packages.
    for list in "$2"/var/lib/apt/lists/*_Packages; do
        as_root find "$2/var/cache/apt/archives" -name '*.deb' -printf '%f\n' | cut -d_ -f1 |
            awk 'FNR == NR { wanted["Package: " $0]; next } /^Package: / { keep = $0 in wanted } keep' - "$list" |
            as_root tee "$list.new" >/dev/null
        as_root mv "$list.new" "$list"
    done
    # dpkg-preconfigure looks for questions to ask, for a second in each installation.
    as_root rm -f "$2"/var/cache/apt/*.bin "$2/etc/apt/apt.conf.d/70debconf"
    # Nobody logs in at a terminal, and no timer is due. logind would get a message about each unit at each `systemctl daemon-reload`.
    for unit in systemd-logind.service getty.target timers.target; do as_root ln -s /dev/null "$2/etc/systemd/system/$unit"; done
}
