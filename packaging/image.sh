# shellcheck shell=bash
# Builds images for container engines. Source this file.

# What the image has besides lvsd: `nft`, `setpriv` and `choom`, a shell for monitors, and certificates.
IMAGE_PACKAGES=nftables,util-linux,busybox-static,iputils-ping,ca-certificates

# build_image ARCHITECTURE: writes an image with the content of the Debian package, in the format of OCI and of `docker save`.
# It also writes the files that start this image.
build_image() {
    local image=${out:?}/image base=$out/base-$1 config manifest file
    local blobs=$image/blobs/sha256 contents=() layers=()
    mkdir -p "$blobs" "$image/root"
    # All versions have the same first layer. Its packages are only unpacked, which also works for other architectures.
    # shellcheck disable=SC2016 # mmdebstrap expands its hook
    [ -e "$base" ] || as_root env SOURCE_DATE_EPOCH="$SOURCE_DATE_EPOCH" mmdebstrap --quiet --variant=extract --architectures="$1" \
        --include=$IMAGE_PACKAGES --extract-hook='packaging/image-base "$1"' bookworm - >"$base"
    add_layer "$base"
    dpkg-deb --extract "$out/lvsd_${version:?}-1_$1.deb" "$image/root"
    archive_of "$image/root" . >"$image/layer"
    add_layer "$image/layer"
    config=$(add_blob "$(jq --null-input --arg architecture "$1" --arg version "$version" \
        --arg created "$(date -ud "@$SOURCE_DATE_EPOCH" +%FT%TZ)" '{
            $architecture, os: "linux", $created, rootfs: {type: "layers", diff_ids: $ARGS.positional},
            config: {
                Entrypoint: ["/usr/sbin/lvsd"], Cmd: ["run"], Env: ["PATH=/usr/sbin:/usr/bin:/sbin:/bin"],
                Labels: {"org.opencontainers.image.title": "lvsd", "org.opencontainers.image.version": $version}
            }
        }' --args "${contents[@]}")")
    manifest=$(add_blob "$(jq --null-input --argjson config "$(descriptor config.v1+json "$config")" \
        --argjson layers "$(for layer in "${layers[@]}"; do descriptor layer.v1.tar+gzip "$layer"; done | jq --slurp)" \
        '{schemaVersion: 2, mediaType: "application/vnd.oci.image.manifest.v1+json", $config, $layers}')")
    jq --null-input --argjson manifest "$(descriptor manifest.v1+json "$manifest")" --arg version "$version" \
        '{schemaVersion: 2, manifests: [$manifest + {annotations: {
            "org.opencontainers.image.ref.name": $version, "io.containerd.image.name": "docker.io/library/lvsd:\($version)"
        }}]}' >"$image/index.json"
    echo '{"imageLayoutVersion":"1.0.0"}' >"$image/oci-layout"
    # Docker before version 25 reads only this list.
    jq --null-input --arg config "$config" --arg tag "lvsd:$version" \
        '[{Config: "blobs/sha256/\($config)", RepoTags: [$tag], Layers: ($ARGS.positional | map("blobs/sha256/\(.)"))}]' \
        --args "${layers[@]}" >"$image/manifest.json"
    archive_of "$image" blobs index.json manifest.json oci-layout >"$out/lvsd-$version-$1.oci.tar"
    rm -r "$image"
    for file in compose.yml static-pod.yml; do
        sed "s/image: lvsd:.*/image: lvsd:$version/" "deploy/containers/$file" >"$out/$file"
    done
}

# archive_of DIRECTORY FILE...: prints an archive that does not depend on who makes it, and when.
archive_of() {
    tar --create --directory "$1" --sort=name --owner=0 --group=0 --numeric-owner --mode=go-w --mtime="@$SOURCE_DATE_EPOCH" "${@:2}"
}

# add_layer FILE: adds an archive of files to the image.
add_layer() {
    contents+=("sha256:$(digest <"$1")")
    gzip --no-name <"$1" >"$image/compressed"
    layers+=("$(digest <"$image/compressed")")
    mv "$image/compressed" "$blobs/${layers[-1]}"
}

# add_blob TEXT: adds a document to the image, and prints its name there.
add_blob() {
    local name
    name=$(digest <<<"$1")
    cat <<<"$1" >"$blobs/$name"
    echo "$name"
}

digest() { sha256sum | cut -d ' ' -f 1; }

# descriptor TYPE BLOB: prints the reference to a blob.
descriptor() {
    jq --null-input --arg type "application/vnd.oci.image.$1" --arg digest "sha256:$2" --argjson size "$(stat -c %s "$blobs/$2")" \
        '{mediaType: $type, $digest, $size}'
}
