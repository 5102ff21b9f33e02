# shellcheck shell=bash
# Compiles what the tests need. Source this file after common.sh. Commands are joined by `&&`, since a stage sees only the last exit status.

NEXTEST=0.9.143
# SHA-256 of the program that its authors publish for x86-64.
NEXTEST_SUM=9f388c60ce3660f80968b73bc26bd5c24658958a3aaff5ed0d0d59bba3a79d6f

# The releases from which tests/lab/cluster/upgrade.rs upgrades directors, the latest first.
# shellcheck disable=SC2034 # for parts.sh
RELEASES=(928e853793791bc7c9e4f8ccb01a357de25e9cae 777ffa79f28a8a5457917714f0d65e64540655f3
    4222e03b99d2de3a2eac528c307bcb9be39cf54a c60037230c5e95abbb1802cde0dd63fa1bfc6797)

# The guest and the harness expect the program in this directory, whatever the user has configured.
export CARGO_TARGET_DIR=$PWD/target
export RUSTC_WORKSPACE_WRAPPER=$PWD/scripts/rustc-wrapper

# The crates that take longest to optimise. The program of the demo and those of other commits do without.
UNOPTIMISED=(--config=profile.dev.package.lvsd{,-alert,-balancer,-cluster,-config,-doctor,-kernel,-model,-status,-support}.{opt-level=0,incremental=false})

# The options with which nextest runs the results of `build`, without cargo.
# shellcheck disable=SC2034 # for the scripts that source this file
BUILT=(--binaries-metadata target/lab/binaries.json --cargo-metadata target/lab/metadata.json)

# need_nextest: downloads the test runner, since compiling it takes about as long as compiling lvsd.
need_nextest() {
    command -v cargo-nextest >/dev/null || download_nextest || need_tool cargo-nextest@$NEXTEST 10
}

download_nextest() {
    download https://get.nexte.st/$NEXTEST/linux cargo-nextest $NEXTEST_SUM "${CARGO_HOME:-$HOME/.cargo}/bin/cargo-nextest"
}

# download URL MEMBER SUM FILE: installs a member of a tar archive as FILE, if it has this SHA-256.
download() (
    need_packages ca-certificates curl
    say "downloading $1"
    directory=$(mktemp -d)
    trap 'rm -r "$directory"' EXIT
    curl --silent --show-error --fail --location --max-time 300 --output "$directory/archive" "$1" &&
        tar --extract --to-stdout --file "$directory/archive" "$2" >"$directory/member" &&
        sha256sum --quiet --check <<<"$3 $directory/member" &&
        install -D "$directory/member" "$4"
)

# build_program [OPTION...]: compiles target/debug/lvsd. There are no examples, but asking for them adds the features that tests need.
build_program() { cargo build --quiet "${PACKAGES[@]}" --bin lvsd --examples "$@"; }

# build [TARGET...]: compiles the program and these test programs, such as `--test lab`, or all of them.
build() {
    [ $# -gt 0 ] || set -- --tests --test kernel
    mkdir -p target/lab && rm -f target/lab/binaries.json && build_program "$@" &&
        cargo nextest list --cargo-quiet --cargo-profile dev --list-type binaries-only --message-format json "${PACKAGES[@]}" "$@" \
            >target/lab/binaries.json &&
        cargo metadata --quiet --format-version 1 --filter-platform "$(rustc --print host-tuple)" >target/lab/metadata.json
}

# unit_tests CRATE [ARGUMENT...]: compiles and runs the tests of one crate, with the libraries of `build`. See tests/lab/Cargo.toml.
unit_tests() {
    case $1 in
    # Only the tests of the command line need the optimised library, which takes longer to compile than its unit tests.
    cli) cargo test --quiet --profile dev -p lvsd -p lvsd-lab --bins --test host "${@:2}" ;;
    lvsd) cargo test --quiet --profile dev -p lvsd -p lvsd-lab --lib "${@:2}" ;;
    *)
        [[ -d crates/$1 || $1 =~ ^(failover|healthcheck|ipvs)$ ]] || die "there is no crate $1; ARCHITECTURE.md lists the crates"
        cargo test --quiet --profile dev -p "lvsd-$1" -p lvsd-lab --lib "${@:2}"
        ;;
    esac
}

# check_oldest_rust: compiles all code with the version that Cargo.toml names. Without rustup, LVSD_OLDEST_RUST names its directory `bin`.
check_oldest_rust() (
    version=$(oldest_rust)
    if [ -n "${LVSD_OLDEST_RUST:-}" ]; then
        toolchain=PATH=$LVSD_OLDEST_RUST:$PATH
    else
        rustup toolchain install --profile minimal --no-self-update "$version" || exit 1
        toolchain=RUSTUP_TOOLCHAIN=$version
    fi
    found=$(env "$toolchain" rustc --version)
    [[ $found = "rustc $version."* ]] || die "LVSD_OLDEST_RUST: expected Rust $version, but found $found"
    env "$toolchain" cargo check --quiet --locked --keep-going --workspace --lib --bins --tests --test kernel --bench '*' --target-dir target/oldest-rust
)

# The options of cargo for another commit. Its crates are not optimised, and most libraries are those of `build`: they have the same profile,
# and with `--examples` the features that tests add, although there are no examples.
OTHER_COMMIT=(--quiet --profile dev --bin lvsd --examples "${UNOPTIMISED[@]}"
    --config=profile.dev.package.lvsd-{failover,formats,healthcheck,ipvs}.opt-level=0 --config profile.dev.debug-assertions=false)

# build_releases COMMIT...: provides their programs in target/lab/releases. All working trees share them.
build_releases() {
    local commit program
    need_packages git
    mkdir -p target/lab/releases
    # The archive for the guests may lack these programs.
    rm -f target/test-files
    for commit in "$@"; do
        program=$CACHES/releases/$commit/lvsd
        [ -x "$program" ] || compile_release "$commit" "$program" || return 1
        ln -sf "$program" "target/lab/releases/${commit:0:7}"
    done
}

# compile_release COMMIT FILE: compiles the code of a release with today's libraries, as far as it accepts their versions.
compile_release() (
    # A shallow clone does not have the commit.
    git cat-file -e "$1^{commit}" 2>/dev/null || git fetch --quiet --depth 1 origin "$1" ||
        die "the test of upgrades needs the commit $1; run it in a clone of the repository"
    top=$PWD source=$(mktemp -d)
    trap 'rm -rf "$source"' EXIT
    # Cargo compiles only files that are newer than its results.
    git archive "$1" | tar -xm -C "$source" && cp Cargo.lock "$source" && cd "$source" || exit 1
    # Other profiles or other dependencies of tests would make cargo compile most libraries again.
    { sed '/^\[dev-dependencies\]/,/^$/d; /^\[profile/,$d' Cargo.toml &&
        sed -n '/^\[dev-dependencies\]/,/^$/{/^lvsd-/!p}; /^\[profile/,${/^lvsd-harness/!p}' "$top/Cargo.toml"; } >manifest && mv manifest Cargo.toml || exit 1
    # So would the features that neli and log add to common libraries. Earlier releases lack both.
    sed -i '/^\[dev-dependencies\]/a neli = { version = "0.7", default-features = false }\nlog = { version = "0.4", features = ["max_level_debug"] }' Cargo.toml
    # Without assertions, the crates of the release do not replace today's in the shared directory.
    CARGO_INCREMENTAL=0 CARGO_BUILD_BUILD_DIR=$top/target CARGO_TARGET_DIR=target \
        cargo build "${OTHER_COMMIT[@]}" &&
        install -D -s target/debug/lvsd "$2.new" && mv "$2.new" "$2"
)

# install_commit: installs the last commit as users do, and runs it. The libraries are linked into a new directory, since cargo would take
# the program of another commit for this one.
install_commit() (
    directory=$PWD/target/installed
    rm -rf "$directory" && mkdir -p "$directory/debug/build" || exit 1
    trap 'rm -rf "$directory"' EXIT
    find target/debug/build -mindepth 1 -maxdepth 1 ! -name 'lvsd*' -exec cp -al -t "$directory/debug/build" {} + &&
        CARGO_TARGET_DIR=$directory cargo install "${OTHER_COMMIT[@]}" --locked --root "$directory" --git "file://$PWD" lvsd &&
        "$directory/bin/lvsd" --version && "$directory/bin/lvsd" check configs/nat.toml
)
