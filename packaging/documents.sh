# shellcheck shell=bash
# Writes the documents of the packages to $out. Source this file.

# write_documents PROGRAM: writes manual pages, completions and licences.
write_documents() {
    local page
    mkdir -p "${out:?}/man" "$out/completions"
    "$1" man "$out/man"
    printf '.SH "SEE ALSO"\nlvsd.toml(5), /usr/share/doc/lvsd/docs\n' >>"$out/man/lvsd.8"
    "$1" completions bash >"$out/completions/lvsd.bash"
    "$1" completions zsh >"$out/completions/_lvsd"
    "$1" completions fish >"$out/completions/lvsd.fish"
    manual_page lvsd.toml 5 "configuration file of lvsd" <docs/reference/configuration.md
    { cat docs/migration/ipvsadm.md; printf '\n## Options\n\n```text\n'; (exec -a ipvsadm "$1" --help); printf '```\n'; } |
        manual_page ipvsadm 8 "administration of Linux Virtual Server"
    for page in ipvsadm-save ipvsadm-restore; do echo '.so man8/ipvsadm.8' >"$out/man/$page.8"; done
    write_licences
}

# write_licences: collects the licences of the libraries that the program contains.
write_licences() {
    local name version rest
    cargo tree --edges normal,no-proc-macro --prefix none --no-dedupe -f '{p} {l}' | grep . | sort -u |
        while read -r name version rest; do
            case $rest in "("*) continue ;; esac    # a crate of lvsd, with its path
            printf '\n==== %s %s %s\n\n' "$name" "$version" "$rest"
            find "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$name-${version#v}" -maxdepth 1 -type f \
                \( -iname 'licen[sc]e*' -o -iname 'copying*' -o -iname 'notice*' \) ! -iname '*apache*' | sort | xargs -r -d '\n' cat
        done >"$out/third-party-licences"
}

# manual_page NAME SECTION DESCRIPTION: converts Markdown. Links become plain text, and long cells of tables are wrapped.
manual_page() {
    {
        printf '%% %s %s\n\n# NAME\n\n%s - %s\n\n# DESCRIPTION\n' "${1^^}" "$2" "$1" "$3"
        # shellcheck disable=SC2016 # backticks of Markdown
        sed -E '1d; s/\[([^][]*|`[^`]*`)\]\([^)]*\)/\1/g'
    } | go-md2man | perl -0pe 's/T\}\n\t/T}\t/g; s/\t([^\t\n]{30,})(?=[\t\n])/\tT{\n$1\nT}/g;
        s/^l l l \.$/l lx l ./mg; s/^l l \.$/l lx ./mg' >"$out/man/$1.$2"
}
