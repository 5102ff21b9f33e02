# shellcheck shell=bash
# Builds RPM packages. Source this file.

# extract_for_other_systems PACKAGE DIRECTORY: extracts a Debian package without what only Debian uses.
extract_for_other_systems() {
    local zsh=$2/usr/share/zsh
    dpkg-deb --extract "$1" "$2"
    rm -r "$2"/usr/share/{lintian,doc/*/changelog.Debian.gz}
    [ ! -d "$zsh" ] || mv "$zsh/vendor-completions" "$zsh/site-functions"
}

# build_rpms ARCHITECTURE CPU: converts the Debian packages of $version in $out, so that both have the same files.
build_rpms() {
    local work=$PWD/${out:?}/rpm package
    local macros=(
        "version_of_lvsd ${version//-/'~'}" "debian_scripts $PWD/packaging/debian"
        "_topdir $work" "_rpmdir $PWD/$out" "_build_name_fmt %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm"
        # The program is ready, and may be for another machine.
        "debug_package %{nil}" "__os_install_post %{nil}" "_build_id_links none"
        # The same commit produces the same packages.
        "_buildhost lvsd" "use_source_date_epoch_as_buildtime 1" "clamp_mtime_to_source_date_epoch 1"
    )
    # The best compression of the large test program would take a quarter of a minute.
    [ ! -e "$out/debug" ] || macros+=("_binary_payload w1.gzdio")
    rm -rf "$work"
    mkdir -p "$work/BUILD"
    for package in lvsd lvsd-ipvsadm; do
        extract_for_other_systems "$out/${package}_$version-1_$1.deb" "$work/$package"
    done
    mkdir "$work/lvsd-ipvsadm/usr/sbin"
    for package in ipvsadm ipvsadm-save ipvsadm-restore; do ln -s lvsd "$work/lvsd-ipvsadm/usr/sbin/$package"; done
    rm -r "$work/lvsd-ipvsadm/sbin"
    for package in lvsd lvsd-ipvsadm; do
        # All other folders belong to the system.
        (cd "$work/$package" && find . ! -type d -printf '/%P\n' -o -path './usr/share/doc/lvsd*' -printf '%%dir /%P\n') |
            sort >"$work/$package.files"
    done
    rpmbuild --quiet -bb --target "$2-linux" "${macros[@]/#/--define=}" packaging/lvsd.spec >/dev/null
    rm -r "$work"
}
