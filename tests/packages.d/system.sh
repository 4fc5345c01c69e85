# shellcheck shell=bash
# For tests/packages: the .deb, the .rpm and the tarball, each on a fresh Debian with systemd.

settings=/etc/hutong/hutong.toml

# The container has no filter of its own, as a real machine has none. Without SYS_ADMIN, systemd
# would silently leave out the unit's mounts.
boot() {
    podman run --detach --name machine --systemd always --network none \
        --cap-add SYS_ADMIN,SYS_PTRACE --security-opt seccomp=unconfined \
        --security-opt apparmor=unconfined --volume "$work/packages:/packages:ro" \
        --rootfs "$debian:O" /sbin/init >/dev/null
    init=$(podman inspect --format '{{.State.Pid}}' machine)
    eventually on 'systemctl is-active multi-user.target'
}

# Runs a line in the machine's shell. This is ten times as quick as `podman exec`.
on() {
    nsenter --target "$init" --all env --ignore-environment LANG=C.UTF-8 \
        PATH=/usr/local/bin:/usr/sbin:/usr/bin bash -e -o pipefail -c "$1"
}

in_its_network() { nsenter --target "$init" --net "$@"; }
unit() { on "systemctl show --value --property $1 hutong"; }
has_orders() { prints $'one\ntwo' on "hutong consume orders --from beginning --until-end $*"; }

# README's commands, with no wait after the installation.
first_steps() {
    on "printf 'one\ntwo\n' | hutong produce orders"
    has_orders
    says '<title>.*Hutong' in_its_network "${get[@]}" http://127.0.0.1:9088/
    says 'data.dir' on 'man hutong-serve'
}

check_confinement() {
    local process sockets
    process=/proc/$(unit MainPID)
    prints hutong on "stat -c %U $process"
    says '^Seccomp:\s2' on "cat $process/status"
    says '^CapBnd:\s0+$' on "cat $process/status"
    says '^ro,' on "findmnt --task $(unit MainPID) --output OPTIONS /"
    says 'io_uring' on "ls -l $process/fd"
    says '^Cpus_allowed_list:\s[0-9]+$' on "grep -l '^Name:.shard-0$' $process/task/*/status |
        xargs cat"
    prints 700 on 'stat -c %a /var/lib/hutong'
    says 'exposure level' on 'systemd-analyze security --threshold 20 hutong'
    sockets=$(in_its_network ss --no-header --listening --tcp --numeric)
    fails grep -vE ' (127\.0\.0\.1|\[::1\]):' <<<"$sockets"
}

# The manual's service copies a topic from a second broker, and ends with the promotion.
test_mirror() {
    local process source=127.0.0.1:19092
    step "mirror: as a service"
    boot
    on 'apt-get install -y /packages/1/*.deb' >/dev/null
    on "systemd-run --quiet --unit source hutong serve --dev --no-page --listen $source
        cd /etc/hutong && echo bootstrap.servers=$source >source.properties && touch target.properties
        chgrp hutong-mirror source.properties && chmod 640 source.properties
        install -m 640 -g hutong /dev/null admin.password"
    eventually on "echo far | hutong produce remote --bootstrap $source"
    on "$(sed -n '/^cat .*mirror.env/,/^systemctl/p' docs/operate/mirror.md)" 2>/dev/null
    eventually prints far on 'hutong consume remote --from beginning --until-end'
    process=/proc/$(on 'systemctl show --value --property MainPID hutong-mirror')
    prints hutong-mirror on "stat -c %U $process"
    fails on "grep -w '^Groups:.*'\$(stat -c %g /etc/hutong/admin.password) $process/status"
    says 'promoted 1 topic' on "hutong mirror promote --all --from $source"
    eventually prints inactive on 'systemctl show --value --property ActiveState hutong-mirror'
}

# Counts until it is told to stop, and then a little more.
count() {
    local next=1
    until [[ -e $work/enough ]]; do
        seq "$next" $((next + 99))
        ((next += 100))
        sleep 0.05
    done
    echo "$next"
}

upgrade_under_a_producer() {
    local before producer
    before=$(unit MainPID)
    on "echo 'scrub-per-second = 0' >>$settings"
    rm -f "$work/enough"
    count | tee "$work/sent" | on 'hutong produce numbers' &
    producer=$!
    eventually says '^100$' on 'hutong consume numbers --from beginning --until-end'
    on "$1" >/dev/null
    touch "$work/enough"
    wait "$producer" || fail "the producer didn't get through the upgrade"
    [[ $(unit MainPID) != "$before" ]] || fail "the old broker still runs"
    on 'hutong consume numbers --from beginning --until-end' | cmp - "$work/sent"
    eventually says 'stopped: all is on disk' on 'journalctl --unit hutong'
    says '^scrub-per-second' on "cat $settings"
    prints enabled unit UnitFileState
    step "  all $(wc -l <"$work/sent") records are there, once and in order"
}

test_deb() {
    local before
    step "deb: install, produce, consume, open the page"
    boot
    on 'apt-get install -y /packages/1/*.deb' >/dev/null
    first_steps
    says HutongNoLeader on 'cat /usr/share/hutong/alerts.yml'
    says hutong on 'source /usr/share/bash-completion/completions/hutong; complete -p hutong'
    step "deb: confined, on loopback, with io_uring and pinned; a reload"
    check_confinement
    before=$(unit MainPID)
    on 'systemctl reload hutong'
    eventually says 'SIGHUP: opening' on 'journalctl --unit hutong'
    prints "$before" unit MainPID
    step "deb: upgrade"
    upgrade_under_a_producer 'apt-get install -y /packages/2/*.deb'
    step "deb: a purge keeps the records"
    says 'records are kept' on 'apt-get purge -y hutong'
    prints inactive unit ActiveState
    prints '' on 'find /etc /usr -name "*hutong*"'
    on 'apt-get install -y /packages/2/*.deb' >/dev/null
    has_orders
}

# Debian's rpm doesn't know what dpkg has installed, hence --nodeps.
test_rpm() {
    local rpm='rpm --force-debian --nodeps'
    step "rpm: install, start, upgrade, erase"
    boot
    says 'systemctl enable --now hutong' on "$rpm --install /packages/1/*.rpm"
    on 'systemctl enable --now hutong'
    first_steps
    upgrade_under_a_producer "$rpm --upgrade /packages/2/*.rpm"
    says 'records are kept' on "$rpm --erase hutong"
    prints inactive unit ActiveState
    on 'test -d /var/lib/hutong/data/group-0'
}

install_tar() {
    boot
    on "cd /packages/1; $(sed -n '/^sudo tar /,/^`/s/^sudo //p' docs/start/install.md)"
    first_steps
}

test_tar() {
    step "tar: the commands of docs/start/install.md"
    install_tar
}

test_tools() {
    step "tools: a load, and its latencies"
    boot
    on 'apt-get install -y /packages/1/*.deb' >/dev/null
    on 'tar -xf /packages/2/hutong-tools-*.tar.gz --strip-components 1 -C /usr/local'
    on 'hutong-load produce --in-flight 1 --warmup 0s --duration 2s --hlog /tmp/run.hlog' >/dev/null
    says 99 on 'hutong-hist show /tmp/run.hlog --tag produce'
}

test_static() {
    step "static: the binary is static, and loads no module of the host to look up a name"
    install_tar
    says 'statically linked|not a dynamic' on 'ldd /usr/local/bin/hutong || true'
    on "echo 'hosts: myhostname' >/etc/nsswitch.conf; echo '127.0.0.1 broker' >>/etc/hosts"
    has_orders --bootstrap broker:9092
}

test_settings() {
    step "settings: a killed broker comes back"
    boot
    on 'apt-get install -y /packages/1/*.deb' >/dev/null
    first_steps
    on 'systemctl kill --signal KILL hutong'
    eventually prints 1 unit NRestarts
    eventually has_orders
    step "settings: an upgrade leaves a stopped broker alone, and a new installation starts it"
    on 'systemctl stop hutong; apt-get install -y /packages/2/*.deb' >/dev/null
    prints inactive unit ActiveState
    on 'apt-get remove -y hutong; apt-get install -y /packages/2/*.deb' >/dev/null
    has_orders
    step "settings: the broker waits for a mount that it has had"
    on 'systemctl stop hutong; mkdir /disk; mount -t tmpfs disk /disk; cp -a /var/lib/hutong/data /disk
        mount --bind /disk/data /var/lib/hutong/data; systemctl start hutong
        systemctl stop hutong; umount /var/lib/hutong/data'
    fails on 'systemctl start hutong'
    eventually says 'nothing is mounted there' on 'journalctl --unit hutong'
    on 'mount --bind /disk/data /var/lib/hutong/data'
    eventually has_orders
    step "settings: a mistake fails the start for good"
    on "systemctl reset-failed; echo 'shardz = 1' >>$settings"
    fails on 'systemctl restart hutong'
    prints failed unit ActiveState
    eventually says shardz on 'journalctl --unit hutong'
    step "settings: the commands and examples in the file work"
    on "echo 127.0.0.1 broker1.example.org >>/etc/hosts
        $(sed -n 's/^#   //p' packaging/hutong.toml)
        sed -i -e /shardz/d -e '1,/--- A cluster/s/^#\b//' $settings
        systemctl restart hutong" >/dev/null
    eventually has_orders --bootstrap broker1.example.org:9092 --ssl-ca /etc/hutong/tls/ca.crt \
        --user admin --password-file /etc/hutong/admin.password
    says '"value":"two"' in_its_network "${get[@]}" --insecure --user "admin:$(on 'cat /etc/hutong/admin.password')" \
        https://127.0.0.1:8082/topics/orders/records
    eventually says admin on 'cat /var/log/hutong/audit.log'
    step "settings: the first node of a cluster starts without waiting for the others"
    on "cd /etc/hutong
        hutong cert create-ca peer; hutong cert create-node peer --host broker1.example.org
        chown -R hutong peer
        sed -i -e 's/^#\b//' -e 's|hutong/data|hutong/node-1|' $settings
        timeout 60 systemctl restart hutong" >/dev/null
    eventually says 'once a majority' on 'journalctl --unit hutong'
}
