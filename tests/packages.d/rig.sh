# shellcheck shell=bash
# For tests/packages: a fresh Debian, and a Podman that shares nothing with the host's.

suite=bookworm
included=systemd,systemd-sysv,dbus,rpm,man-db,libnss-myhostname
cache=${HUTONG_CI_CACHE:-$HOME/.cache/hutong-ci}
debian=$cache/debian-$suite-$(sha256sum <<<"$included" | cut -c 1-8)

get=(curl --silent --show-error --fail --noproxy '*' --max-time 240)

fetch_debian() (
    mkdir -p "$cache"
    exec 8>"$cache/debian.lock"
    flock 8
    [[ ! -d $debian ]] || exit 0
    step "installing Debian into $debian"
    rm -rf "$debian.new"
    # Its mounts end with the namespace, even if it is killed.
    unshare --mount debootstrap --variant=minbase --include="$included" "$suite" "$debian.new" |
        tail -n 3
    rm -f "$debian.new"/var/cache/apt/archives/*.deb "$debian.new"/var/lib/apt/lists/*_*
    mv "$debian.new" "$debian"
)

# Only for the namespaces that tests/packages has made.
set_up_podman() {
    (($$ == 1)) || fail "--inside is only for tests/packages itself"
    ip link set lo up
    mount -t tmpfs tmpfs /dev/shm
    mkdir -p "$work"/{containers,run} /var/lib/containers
    # No tmpfs: what a machine writes lands here, and journals belong on a disk.
    mount --bind "$work/run" /run
    mount --bind "$work/containers" /var/lib/containers
    export CONTAINERS_CONF=$work/containers.conf
    cat >"$CONTAINERS_CONF" <<END
[containers]
# Podman's own defaults are above the hard limits of some hosts.
default_ulimits = ["nofile=$(ulimit -Hn):$(ulimit -Hn)", "nproc=4096:4096"]
log_driver = "k8s-file"
[network]
network_backend = "netavark"
network_config_dir = "$work/networks"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
END
    trap end_containers EXIT
    trap 'exit 130' INT TERM
}

end_containers() {
    local status=$? name
    set +e
    if ((status)); then
        for name in $(podman ps --all --format '{{.Names}}'); do
            echo "--- the log of $name"
            podman logs --tail 30 "$name"
            [[ $name != machine ]] || podman exec machine journalctl --lines 40 --unit hutong
        done
    fi
    podman rm --all --force --time 0 >/dev/null
}

remove_work() {
    local group
    rm -rf "$work"
    # Podman leaves these control groups behind. The kernel keeps any that is in use.
    for group in conmon ""; do
        rmdir /sys/fs/cgroup/{,*/}libpod_parent/"$group" 2>/dev/null || true
    done
}
