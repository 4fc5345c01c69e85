# shellcheck shell=bash
# Checks of commands, for tests/packages and tests/kubernetes.

step() { printf '%4d s  %s\n' "$SECONDS" "$*"; }

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# prints TEXT COMMAND...: the command succeeds, and its standard output is the text.
prints() {
    local found
    found=$("${@:2}") || fail "'${*:2}' failed: $found"
    [[ $found == "$1" ]] || fail "'${*:2}' printed '$found' instead of '$1'"
}

# says PATTERN COMMAND...: the command succeeds, and one of its lines matches.
says() {
    local found
    found=$("${@:2}" 2>&1) || fail "'${*:2}' failed: $found"
    grep -qE -- "$1" <<<"$found" || fail "'${*:2}' didn't say '$1': $found"
}

fails() { if "$@" &>/dev/null; then fail "'$*' succeeded"; fi; }

eventually() {
    local found end=$((SECONDS + 240))
    until found=$("$@" 2>&1); do
        ((SECONDS < end)) || fail "'$*' never succeeded: $found"
        sleep 0.5
    done
}
