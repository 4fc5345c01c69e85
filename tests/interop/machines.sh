# Functions for other scripts to source. They make machines in zones, each with a network, settings
# and a disk of its own, and stand in for ssh and systemctl. The script must run in network, mount and
# process namespaces of its own, so that all this ends with it.
# shellcheck shell=bash

# Machine n is at 10.ZONE.n.2. Everything passes through the script's own network.
make_world() {
    (($$ == 1)) || { echo "this needs namespaces of its own" >&2 && exit 2; }
    ip link set lo up
    echo 1 >/proc/sys/net/ipv4/ip_forward
    chmod 755 "${scratch:?}"
    mkdir -p "$scratch"/{bin,mnt/backup,operator}
    install "${hutong:?}" "$scratch/bin/hutong"
    cp -a /etc "$scratch/etc"
    mount --bind "$scratch/etc" /etc
    mount --bind "$scratch/mnt" /mnt
    mount -t tmpfs tmpfs /run
    mount -t tmpfs tmpfs /var/lib
    mkdir -p /etc/hutong /var/lib/hutong
    id hutong &>/dev/null || useradd --system --user-group hutong
    PATH=$scratch/bin:$PATH
    cd "$scratch/operator" || exit
}

# wire NAMESPACE NAME NETWORK ROUTE: connects a namespace, which reaches ROUTE over this wire.
wire() {
    ip link add "$1-$2" type veth peer name "$2" netns "$1"
    ip address add "$3.1/30" dev "$1-$2"
    ip link set "$1-$2" up
    printf '%s\n' "link set lo up" "address add $3.2/30 dev $2" "link set $2 up" "route add $4 via $3.1" |
        ip -netns "$1" -batch -
}

# make_machine NUMBER ZONE_NUMBER
make_machine() {
    ip netns add "broker$1"
    wire "broker$1" wire "10.$2.$1" default
    echo "10.$2.$1.2 broker$1.example.org" >>/etc/hosts
    wipe "$1"
}

# make_application NAME ZONE_NUMBER: a machine whose wire `far` has all that crosses zones.
make_application() {
    ip netns add "$1"
    wire "$1" near "10.$2.100" "10.$2.0.0/16"
    wire "$1" far "10.100.$2" default
}

# received NAME WIRE: the bytes that an application has got.
received() {
    ip netns exec "$1" cat "/sys/class/net/$2/statistics/rx_bytes"
}

# Kills a machine's processes.
power_off() {
    ip netns pids "broker$1" | xargs --no-run-if-empty kill -KILL
}

# Leaves a machine as the package does.
wipe() {
    power_off "$1"
    while [[ -n $(ip netns pids "broker$1") ]]; do sleep 0.1; done
    rm -rf "$scratch/broker$1"
    mkdir -p "$scratch/broker$1/etc"
    install -d -o hutong -g hutong "$scratch/broker$1/data"
}

ssh() {
    local name=${1#root@}
    name=${name%%.*}
    # shellcheck disable=SC2016
    ip netns exec "$name" env -i "PATH=$PATH" bash -c '
        systemctl() {
            setpriv --reuid hutong --regid hutong --clear-groups hutong serve --no-pin \
                --config /etc/hutong/hutong.toml </dev/null >>"$0.log" 2>&1 &
        }
        mount --bind "$0/etc" /etc/hutong && mount --bind "$0/data" /var/lib/hutong && cd / && eval "$1"
    ' "$scratch/$name" "${*:2}"
}
