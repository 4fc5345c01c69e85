# shellcheck shell=bash
# For tests/packages: the packages and the image for arm64, on x86-64. Each command names QEMU, because a handler in
# binfmt_misc would change the whole host.

build_arm64() {
    rustup target add aarch64-unknown-linux-gnu
    HUTONG_ARCH=arm64 HUTONG_BIN='' HUTONG_OUT=$work/packages/arm64 HUTONG_REVISION=1 packaging/build
}

# round_trip HUTONG...: kcat runs natively, so each side checks checksums that the other architecture has computed.
round_trip() {
    seq 1000 | "$@" produce orders
    seq 1001 2000 | timeout 240 kcat -m 240 -b localhost:9092 -P -t orders -z zstd
    prints "$(seq 2000)" "$@" consume orders --from beginning --until-end
    prints "$(seq 2000)" timeout 240 kcat -m 240 -b localhost:9092 -C -t orders -e -q -X check.crcs=true
}

# start_unpacked FOLDER PROGRAM SETTINGS
start_unpacked() {
    local hutong=(qemu-aarch64 "$1/$2") broker
    says 'Machine: +AArch64' readelf --file-header "$1/$2"
    "${hutong[@]}" serve --config "$1/$3" --data-dir "$1/data" 2>"$1/log" &
    broker=$!
    eventually says 'hutong ready:' cat "$1/log"
    round_trip "${hutong[@]}"
    kill "$broker"
    wait "$broker" || fail "the broker didn't stop cleanly: $(cat "$1/log")"
}

test_arm64() {
    local from=$work/packages/arm64 to=$work/arm64
    mkdir -p "$to"/{deb,rpm,tar}
    step "arm64: the .deb"
    prints arm64 dpkg-deb --field "$from"/*_arm64.deb Architecture
    dpkg-deb --extract "$from"/*_arm64.deb "$to/deb"
    start_unpacked "$to/deb" usr/bin/hutong etc/hutong/hutong.toml

    step "arm64: the .rpm"
    prints aarch64 rpm --dbpath "$to/rpmdb" --query --queryformat '%{ARCH}' --package "$from"/*.aarch64.rpm
    rpm2archive - <"$(echo "$from"/*.aarch64.rpm)" | tar -xzC "$to/rpm"
    start_unpacked "$to/rpm" usr/bin/hutong etc/hutong/hutong.toml

    step "arm64: the tarball"
    tar -xf "$from"/*-aarch64.tar.gz --strip-components 1 -C "$to/tar"
    start_unpacked "$to/tar" bin/hutong share/hutong/hutong.toml

    step "arm64: the image"
    podman load --quiet --input "$from"/*-aarch64.image.tar >/dev/null
    prints linux/arm64 podman image inspect --format '{{.Os}}/{{.Architecture}}' "$image"
    # The host's libraries are for QEMU. Debian's static one would register itself with the kernel.
    start_broker --pull never -p 127.0.0.1:9092:9092 --volume /usr/bin/qemu-aarch64:/qemu:ro \
        --volume /lib:/lib:ro --volume /lib64:/lib64:ro --entrypoint /qemu "$image" /usr/bin/hutong serve --insecure
    round_trip podman exec --interactive broker /qemu /usr/bin/hutong
    stop_broker
}
