# shellcheck shell=bash
# Builds the archives of packages. Source this file.

# build_archive: writes a folder that any web server can serve: archives for apt and dnf, signed with the key LVSD_SIGNING_KEY of gpg.
build_archive() {
    local archive=${out:?}/archive
    need_packages apt-utils createrepo-c gnupg rpm
    rm -rf "$archive"
    mkdir -p "$archive"/{apt,rpm}
    gpg --armor --export "$LVSD_SIGNING_KEY" >"$archive/lvsd.asc"
    [ -s "$archive/lvsd.asc" ] || die "gpg has no key $LVSD_SIGNING_KEY; \`gpg --list-secret-keys\` lists those that it has"
    cp "$out"/*.deb "$archive/apt"
    (
        cd "$archive/apt" || exit
        apt-ftparchive packages . >Packages
        gzip --keep --no-name Packages
        apt-ftparchive -o APT::FTPArchive::Release::Origin=lvsd -o APT::FTPArchive::Release::Label=lvsd release . >../Release
        mv ../Release .
        sign --clear-sign --output InRelease Release
    )
    cp "$out"/*.rpm "$archive/rpm"
    rpmsign --define "_gpg_name $LVSD_SIGNING_KEY" --define "__gpg $(command -v gpg)" --addsign "$archive"/rpm/*.rpm >/dev/null
    createrepo_c --quiet "$archive/rpm"
    sign --armor --detach-sign "$archive/rpm/repodata/repomd.xml"
}

sign() { gpg --batch --quiet --local-user "$LVSD_SIGNING_KEY" "$@"; }
