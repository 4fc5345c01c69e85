# shellcheck shell=bash
# For packaging/build and the test scripts.

# Installs those of the named Debian packages that are missing.
need() {
    local package missing=()
    for package; do
        [[ $(dpkg-query -Wf '${db:Status-Status}' "$package" 2>/dev/null) == installed ]] ||
            missing+=("$package")
    done
    ((${#missing[@]})) || return 0
    if ((EUID != 0)); then
        echo "Tools are missing: run 'sudo apt-get install ${missing[*]}'." >&2
        exit 1
    fi
    # A second apt would fail instead of waiting. With --close, no daemon of a package inherits the lock.
    local apt=(flock --close /run/hutong-apt.lock apt-get -qq)
    "${apt[@]}" update
    DEBIAN_FRONTEND=noninteractive "${apt[@]}" install -y --no-install-recommends "${missing[@]}"
}
