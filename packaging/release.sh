# shellcheck shell=bash
# What scripts/release-build and scripts/release-publish share. Source this file.

# select_tag TAG: sets `version`. Fails unless the working tree has exactly the files of this release.
select_tag() {
    local commit
    version=${1#v}
    commit=$(git rev-parse --quiet --verify "refs/tags/$1^{commit}") || die "there is no tag $1; scripts/release prints how to create one"
    [ "$commit" = "$(git rev-parse HEAD)" ] || die "$1 is not checked out; run \`git checkout $1\`"
    [ -z "$(git status --porcelain)" ] || die "these changes are not part of $1; remove them:
$(git status --short)"
    [[ $1 = v* && $(git log -1 --format=%s) = "release: $version" ]] ||
        die "$1 does not name a commit of scripts/release; delete the tag, and run \`scripts/release $version\` first"
}

# write_checksums DIRECTORY: lists the files of a release.
write_checksums() (
    cd "$1" || exit
    # shellcheck disable=SC2094 # find omits the output
    find . -maxdepth 1 -type f ! -name 'SHA256SUMS*' -printf '%f\0' | LC_ALL=C sort -z | xargs -0 sha256sum >SHA256SUMS
)
