# shellcheck shell=bash
# Runs a command in the guest, and returns its output and exit status.
#
# shellcheck disable=SC2054 # QEMU's options contain commas

# command_script DIRECTORY WORKDIR COMMAND...: writes the script that the guest runs.
command_script() {
    local directory=$1 workdir=$2
    shift 2
    {
        printf '#!/bin/bash\ncd %q\nexport LVSD_LAB=1\n' "$workdir"
        export -p | grep -E '^declare -x (CARGO_|RUST_|LVSD_|NEXTEST|PROPTEST|NO_COLOR|PATH=)' || true
        printf 'exec'
        printf ' %q' "$@"
        printf '\n'
    } >"$directory/command"
    chmod 755 "$directory/command"
}

# choose_accelerator: sets ACCELERATOR to kvm or tcg, as LVSD_LAB_KVM asks.
choose_accelerator() {
    case ${LVSD_LAB_KVM:-0} in
    0) ACCELERATOR=tcg ;;
    1)
        [ -w /dev/kvm ] || die "LVSD_LAB_KVM: /dev/kvm is missing or not writable; join the group kvm, or unset the variable"
        ACCELERATOR=kvm
        ;;
    auto) try_kvm ;;
    *) die "LVSD_LAB_KVM: $LVSD_LAB_KVM is unknown; use 0, 1 or auto" ;;
    esac
}

# try_kvm: sets ACCELERATOR to kvm if a trial boot succeeds, otherwise to tcg.
try_kvm() {
    if [ ! -s "$CACHE/accelerator" ]; then
        local trial choice=tcg
        trial=$(mktemp -d)
        command_script "$trial" / true
        if [ -w /dev/kvm ]; then
            LVSD_LAB_TIMEOUT=6 LVSD_LAB_ROOT='' LVSD_LAB_CLOCK='' boot "$trial" kvm
            [ "$(exit_status "$trial")" != 0 ] || choice=kvm
        fi
        rm -rf "$trial"
        echo "$choice" >"$CACHE/accelerator"
        say "the guest runs with $choice"
    fi
    # shellcheck disable=SC2034 # for scripts/lab
    ACCELERATOR=$(cat "$CACHE/accelerator")
}

# has_started DIRECTORY: whether the guest has started the command.
has_started() { grep -qs started "$1/status"; }

# is_rebooting DIRECTORY: whether the command has announced a reboot.
is_rebooting() { grep -qs reboot "$1/status"; }

# exit_status DIRECTORY: prints the command's exit status, or nothing if it did not finish.
exit_status() { sed -n '/^[0-9]/p' "$1/status" 2>/dev/null || true; }

# exit_like_command DIRECTORY: ends the script with the command's exit status.
exit_like_command() {
    local status
    status=$(exit_status "$1")
    [ -n "$status" ] || { tail -n 20 "$1/console" >&2; die "the guest stopped before the command ended"; }
    exit "$status"
}

# stop_unless_started DIRECTORY: ends a guest that has not started the command after three minutes. Two emulated processors sometimes
# hang while the guest boots. One does not, but has to wait for other processes of this machine.
stop_unless_started() {
    local second limit=180
    [ "${LVSD_LAB_CLOCK:-}" != virtual ] || limit=1800
    for ((second = 0; second < limit; second++)); do
        sleep 1
        ! has_started "$1" || return 0
    done
    kill "$(cat "$1/pid")"
}

# choose_machine ACCELERATOR: sets MACHINE to QEMU's options for the processors, and PRIORITY to the command that starts QEMU.
choose_machine() {
    # Newer features are slow in an emulator: five levels of page tables, AVX with its large state, and fast string instructions, which
    # QEMU runs byte by byte. With RDRAND, the guest does not wait for entropy.
    local emulated=(-cpu qemu64,+rdrand)
    # As root, the guest gets a high priority, since directors miss heartbeats if other processes delay one of its processors.
    PRIORITY=(nice -n -20)
    if [ "$1" = kvm ]; then
        MACHINE=(-accel kvm -smp 2 -cpu host)
    elif [ "${LVSD_LAB_CLOCK:-}" = virtual ]; then
        # An instruction takes a nanosecond.
        MACHINE=(-accel tcg,thread=single -icount shift=0,sleep=off -smp 1 "${emulated[@]}")
        # Only root can give the other guests a higher priority.
        PRIORITY=()
        [ "$(id -u)" = 0 ] || PRIORITY=(nice -n 5)
    elif [ -n "${LVSD_LAB_DISK:-}" ]; then
        # Installing packages keeps one processor busy. Another would mostly wait for it, which also takes this machine's time.
        MACHINE=(-accel tcg,thread=single -smp 1 "${emulated[@]}")
        # Idle time is not skipped, since the guest also waits for its disk.
        [ "${LVSD_LAB_CLOCK:-}" != icount ] || MACHINE+=(-icount shift=0,sleep=on)
    else
        MACHINE=(-accel tcg,thread=multi -smp 2 "${emulated[@]}")
    fi
}

# boot DIRECTORY ACCELERATOR: runs the guest until it powers off or reboots. Kernel messages are in DIRECTORY/console. If
# DIRECTORY/disk exists, the guest boots from it.
boot() {
    local directory=$1 forward=none port readers=() terminal=() disk=() files=() watcher
    choose_machine "$2"
    # Each access to this machine would let a virtual clock jump to the next timer.
    [ "${LVSD_LAB_ROOT:-}" = memory ] ||
        files=(-fsdev local,id=host,path=/,security_model=none,readonly=on,multidevs=remap
            -device virtio-9p-pci,fsdev=host,mount_tag=host)
    if [ -n "${LVSD_LAB_FORWARD:-}" ]; then
        forward=user,model=virtio-net-pci,restrict=on
        for port in $LVSD_LAB_FORWARD; do forward+=",hostfwd=tcp:127.0.0.1:${port%%:*}-${port#*:}"; done
    fi
    # By default, the kernel does not use an emulated TSC, but reading other clocks is a hundred times slower. QEMU
    # translates code again for each address at which it is mapped. Without address randomisation, there is only one.
    local parameters="console=ttyS0 quiet panic=-1 mitigations=off tsc=reliable clocksource=tsc norandmaps"
    # Tests of the kernel's own cryptography take a second. Clearing all memory that it allocates, and counting the memory of each
    # cgroup, take a twentieth of the time.
    parameters+=" cryptomgr.notests init_on_alloc=0 cgroup_disable=memory"
    # Debian also enables TOMOYO and the hooks of BPF. Without a policy, they and the other features only lengthen system calls.
    parameters+=" lsm=landlock,lockdown,yama,apparmor audit=0 psi=0 nowatchdog hardened_usercopy=off randomize_kstack_offset=off"
    # Calibrating the timer of the local APIC takes four seconds with a clock that counts instructions.
    [[ ${MACHINE[*]} != *-icount* ]] || parameters+=" nolapic_timer"
    rm -f "$directory"/{out,err,status,console,pid}
    mkfifo "$directory/out" "$directory/err"
    cat "$directory/out" & readers+=($!)
    cat "$directory/err" >&2 & readers+=($!)
    exec 3</dev/null 4>"$directory/qemu"
    if [ -n "${LVSD_LAB_TERMINAL:-}" ]; then
        exec 3</dev/tty 4>/dev/tty
        terminal=(-chardev stdio,id=terminal,signal=off -device virtconsole,chardev=terminal)
    fi
    [ ! -e "$directory/disk" ] || disk=(-drive "file=$directory/disk,format=raw,if=virtio,cache=unsafe")
    stop_unless_started "$directory" &>/dev/null & watcher=$!
    # The guest ends with this script. Huge pages speed up the table in which QEMU looks for translated code.
    GLIBC_TUNABLES=glibc.malloc.hugetlb=1 setpriv --pdeathsig TERM timeout --foreground "${LVSD_LAB_TIMEOUT:-5000}" "${PRIORITY[@]}" \
        qemu-system-x86_64 "${MACHINE[@]}" -m "${LVSD_LAB_MEMORY:-3072}" \
        -nodefaults -no-user-config -display none -no-reboot -nic "$forward" -pidfile "$directory/pid" \
        -kernel "$KERNEL" -initrd "$INITRD" \
        -append "$parameters lvsd.run=$directory lvsd.modules=$MODULES lvsd.init=${LVSD_LAB_INIT:-}" \
        -chardev file,id=console,path="$directory/console" -serial chardev:console \
        -device virtio-rng-pci -device virtio-serial-pci \
        -chardev file,id=out,path="$directory/out" -device virtserialport,chardev=out,name=out \
        -chardev file,id=err,path="$directory/err" -device virtserialport,chardev=err,name=err \
        -chardev file,id=status,path="$directory/status" -device virtserialport,chardev=status,name=status \
        "${files[@]}" "${disk[@]}" "${terminal[@]}" <&3 >&4 2>>"$directory/qemu" || cat "$directory/qemu" >>"$directory/console"
    kill "$watcher" 2>/dev/null || true
    # If the guest did not start, nobody has opened the pipes. Open them once, so that the readers end.
    : 1<>"$directory/out" 1<>"$directory/err"
    wait "${readers[@]}" 2>/dev/null || true
}
