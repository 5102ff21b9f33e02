# shellcheck shell=bash
# Runs a command under User-Mode Linux, a kernel that is a process of this machine. It has one processor and the real clock. Programs and
# the kernel run at full speed, but system calls are slow.

# boot_user_mode DIRECTORY: runs the guest until it powers off. Kernel messages are in DIRECTORY/console.
boot_user_mode() {
    local directory=$1 guest processor
    # Each system call switches between two processes of this machine, which is faster on one processor. Source of the field: proc(5).
    processor=$(cut -d ' ' -f 39 /proc/self/stat)
    cp scripts/guest/user-mode-init "$directory/init"
    touch "$directory"/{out,err}
    # The kernel passes unknown parameters to its first process as variables. The priority is that of `choose_machine`.
    setpriv --pdeathsig TERM timeout --foreground "${LVSD_LAB_TIMEOUT:-5000}" nice -n -20 taskset --cpu-list "$processor" \
        linux.uml "mem=${LVSD_LAB_MEMORY:-3072}M" "uml_dir=$directory" rootfstype=hostfs ro quiet con=null con0=null,fd:1 \
        "init=$directory/init" "run=$directory" </dev/null &>"$directory/console" &
    guest=$!
    tail --pid=$guest --follow --lines=+1 "$directory/out" &
    tail --pid=$guest --follow --lines=+1 "$directory/err" >&2 &
    wait
}
