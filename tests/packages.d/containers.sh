# shellcheck shell=bash
# For tests/packages: the image, and the examples for Compose and Testcontainers.

image=localhost/hutong

load_image() { podman load --quiet --input "$work"/packages/1/*.image.tar >/dev/null; }
read_orders() { timeout 240 kcat -m 240 -b "$1" -C -t orders -e -q | sort; }

start_broker() {
    podman run --detach --name broker "$@" >/dev/null
    eventually says 'hutong ready: node 0, 1 shard ' podman logs broker
}

stop_broker() {
    podman stop --time 240 broker >/dev/null
    prints 0 podman inspect --format '{{.State.ExitCode}}' broker
    podman rm broker >/dev/null
}

test_image() {
    local volume=(--volume hutong:/var/lib/hutong)
    step "image: a new volume needs a login or --insecure"
    load_image
    fails podman run --name refused "${volume[@]}" "$image"
    says 'say with --insecure' podman logs refused

    step "image: a plain run under the default seccomp profile"
    start_broker -p 127.0.0.1:9092:9092 -p 127.0.0.1:8088:9088 "${volume[@]}" "$image" serve --insecure
    says epoll podman logs broker
    says '--insecure: ' podman logs broker
    prints 9092 stat -c %u "/proc/$(podman inspect --format '{{.State.Pid}}' broker)"
    says 'broker 0 at localhost:9092' kcat -b 127.0.0.1:9092 -L -m 240
    printf 'one\ntwo\n' | podman exec --interactive broker hutong produce orders
    prints $'one\ntwo' read_orders localhost:9092
    says '<title>.*Hutong' "${get[@]}" http://localhost:8088/
    stop_broker

    step "image: the same volume with io_uring allowed, and a client that asks DNS"
    (cd "$work" && sed -n '/^jq /,+1p' "$OLDPWD/docs/start/install.md" | bash)
    podman network create shop >/dev/null
    start_broker --network shop --security-opt "seccomp=$work/hutong-seccomp.json" \
        "${volume[@]}" "$image" serve --advertise broker
    says io_uring ls -l "/proc/$(podman inspect --format '{{.State.Pid}}' broker)/fd"
    # This user isn't in the image's /etc/passwd.
    prints $'one\ntwo' podman run --rm --network shop --user 12345 "$image" \
        consume orders --from beginning --until-end --bootstrap broker:9092
    stop_broker

    step "image: serve --dev, at another port"
    start_broker -p 127.0.0.1:29092:9092 -p 127.0.0.1:28082:8082 "$image" \
        serve --dev --ephemeral --insecure --advertise localhost:29092
    echo three | timeout 240 kcat -m 240 -b localhost:29092 -P -t orders
    says '"offset":1' "${get[@]}" http://localhost:28082/topics/orders/records -d four
    prints $'four\nthree' read_orders localhost:29092
    stop_broker
}

test_compose() {
    local service compose=(docker-compose --host unix:///run/engine.sock --project-name shop)
    compose+=(--file docs/examples/compose.yaml)
    step "compose: clients inside and outside"
    load_image
    podman system service --time 0 unix:///run/engine.sock &
    service=$!
    eventually "${compose[@]}" ps
    "${compose[@]}" up --detach hutong
    # Podman leaves the timing of health checks to systemd, which doesn't run here.
    eventually podman healthcheck run shop_hutong_1
    "${compose[@]}" up --detach --no-recreate
    prints 0 podman wait shop_client_1
    echo inside | podman run --rm --interactive --network shop_default "$image" \
        produce orders --bootstrap hutong:19092
    echo outside | timeout 240 kcat -m 240 -b localhost:9092 -P -t orders
    prints $'inside\noutside' read_orders localhost:9092
    says '<title>.*Hutong' "${get[@]}" http://localhost:9088/
    says '"value":"outside"' "${get[@]}" http://localhost:8082/topics/orders/records
    "${compose[@]}" down
    kill "$service"
}

test_testcontainers() {
    local service
    step "testcontainers: the fixture of the manual"
    load_image
    podman system service --time 0 unix:///run/tests.sock &
    service=$!
    eventually test -S /run/tests.sock
    cat - <(awk '/^```/ { inside = /python/; next } inside' docs/start/install.md) >"$work/test_fixture.py" <<END
from subprocess import check_output
def test_round_trip(brokers):
    kcat = ["kcat", "-m", "240", "-b", brokers, "-t", "orders"]
    check_output([*kcat, "-P"], input=b"one", timeout=240)
    assert check_output([*kcat, "-Ceq"], timeout=240).split() == [b"one"]
END
    DOCKER_HOST=unix:///run/tests.sock TESTCONTAINERS_RYUK_DISABLED=true TESTCONTAINERS_CONNECTION_MODE=docker_host \
        "$cache/testcontainers/bin/pytest" --quiet -p no:cacheprovider "$work/test_fixture.py"
    kill "$service"
}
