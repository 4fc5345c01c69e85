# shellcheck shell=bash
# For tests/packages: the image, and the examples for Compose and Kubernetes.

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
    step "image: a plain run under the default seccomp profile"
    load_image
    start_broker -p 127.0.0.1:9092:9092 -p 127.0.0.1:8088:9088 "${volume[@]}" "$image"
    says epoll podman logs broker
    says '--insecure: ' podman logs broker
    prints 9092 stat -c %u "/proc/$(podman inspect --format '{{.State.Pid}}' broker)"
    says 'broker 0 at localhost:9092' kcat -b 127.0.0.1:9092 -L -m 240
    printf 'one\ntwo\n' | podman exec --interactive broker hutong produce orders
    prints $'one\ntwo' read_orders localhost:9092
    says '<title>.*Hutong' "${get[@]}" http://localhost:8088/
    stop_broker

    step "image: the same volume with io_uring allowed, and a client that asks DNS"
    (cd "$work" && sed -n '/^jq /,+1p' "$OLDPWD/docs/start/containers.md" | bash)
    podman network create shop >/dev/null
    start_broker --network shop --security-opt "seccomp=$work/hutong-seccomp.json" \
        "${volume[@]}" "$image" serve --insecure --advertise broker
    says io_uring ls -l "/proc/$(podman inspect --format '{{.State.Pid}}' broker)/fd"
    # This user isn't in the image's /etc/passwd.
    prints $'one\ntwo' podman run --rm --network shop --user 12345 "$image" \
        consume orders --from beginning --until-end --bootstrap broker:9092
    stop_broker

    step "image: serve --dev, at another port"
    start_broker -p 127.0.0.1:29092:9092 "$image" \
        serve --dev --ephemeral --insecure --advertise localhost:29092
    echo three | timeout 240 kcat -m 240 -b localhost:29092 -P -t orders
    prints three read_orders localhost:29092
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
    "${compose[@]}" down
    kill "$service"
}

start_pod() {
    local aliases=alias=hutong-$1.nodes.hutong.svc,alias=bootstrap.hutong.svc
    install -d -o 9092 "$work/pods/data-$1"
    yq --yaml-output --arg node "$1" --arg folder "$work/pods" "$(<tests/packages.d/pod.jq)" \
        docs/examples/kubernetes.yaml | podman kube play --network "pods:$aliases" - >/dev/null
    podman pod inspect --format '{{.ID}}' "hutong-$1" >>"$work/pod-ids"
}

is_ready() {
    local address format='{{.NetworkSettings.Networks.pods.IPAddress}}'
    address=$(podman inspect --format "$format" "hutong-$1-hutong")
    "${get[@]}" "http://$address:9644/ready"
}

as_admin() {
    podman exec --interactive hutong-0-hutong hutong "$@" --bootstrap bootstrap.hutong.svc:9092 \
        --user admin --password-file /etc/hutong/admin/password --ssl-ca /etc/hutong/tls/ca.crt
}

test_kubernetes() {
    local name node hutong=(podman run --rm --volume "$work/pods:/var/lib/hutong" "$image")
    step "kubernetes: three pods of the StatefulSet"
    load_image
    install -d -o 9092 "$work"/pods{,/admin}
    for name in tls peer; do
        "${hutong[@]}" cert create-ca $name
        "${hutong[@]}" cert create-node $name --host '*.nodes.hutong.svc' \
            --host bootstrap.hutong.svc
        mv "$work/pods/$name"/{node,tls}.crt
        mv "$work/pods/$name"/{node,tls}.key
    done >/dev/null
    head -c 18 /dev/urandom | base64 >"$work/pods/admin/password"
    podman network create pods >/dev/null
    for node in 0 1 2; do start_pod $node; done
    for node in 0 1 2; do eventually is_ready $node; done
    eventually as_admin acl enable
    says '3 replicas' as_admin topic create orders
    step "kubernetes: each pod is replaced in turn"
    for node in 0 1 2; do
        echo $node | as_admin produce orders
        podman stop "hutong-$node-hutong" >/dev/null
        podman pod rm --force "hutong-$node" >/dev/null
        start_pod $node
        eventually is_ready $node
    done
    step "kubernetes: a pod comes back without its volume"
    podman pod rm --force --time 0 hutong-2 >/dev/null
    rm -r "$work/pods/data-2"
    eventually as_admin cluster remove 2
    start_pod 2
    eventually as_admin cluster add 3@hutong-2.nodes.hutong.svc:9092
    eventually is_ready 2
    podman pod rm --force --time 0 hutong-1 >/dev/null
    eventually prints $'0\n1\n2' as_admin consume orders --from beginning --until-end
    podman pod rm --all --force --time 0 >/dev/null
}
