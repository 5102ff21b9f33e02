# shellcheck shell=bash
# Builds the tarball for systems without packages. Source this file after rpm.sh and image.sh.

# build_tarball ARCHITECTURE: writes the files of the Debian package of $version, with an installer.
build_tarball() {
    local name=lvsd-${version:?} work=${out:?}/tarball
    mkdir -p "$work/$name"
    extract_for_other_systems "$out/lvsd_$version-1_$1.deb" "$work/$name/files"
    sed -n '/^# SHA-256/,/^}/p' packaging/debian/postinst >"$work/former-units"
    sed -e "/^# packaging\/tarball.sh inserts/ { r $work/former-units" -e 'd }' packaging/install >"$work/$name/install"
    chmod 755 "$work/$name/install"
    archive_of "$work" "$name" | gzip --no-name >"$out/$name-$1.tar.gz"
    rm -r "$work"
}
