# shellcheck shell=bash
# The parts of tests/kubernetes/run. $name is the release that they work on.

test_shell() { bash; }

# block PAGE WORDS: the only block of commands on a page of the manual that has these words.
block() {
    awk -v words="$2" '
        /^```/ { if (index(text, words)) { printf "%s", text; found++ }; text = ""; inside = /sh$/; next }
        inside { text = text $0 "\n" }
        END { exit found != 1 }' "$root/docs/$1" || fail "$1 must have exactly one block of commands with '$2'"
}

as_written() {
    block start/kubernetes.md "$1" >block.sh
    says . bash -e block.sh
    eventually has_names
}

# roll_out PATTERN ARGUMENT...
roll_out() { says "$1" helm "${@:2}" --wait --wait-for-jobs && eventually has_names; }
deploy() { roll_out deployed upgrade --install "$name" packaging/chart --reuse-values -f values.yaml "$@"; }
in_pod() { kubectl exec "$name-0" -- hutong "$@"; }
has_nodes() { says ": $1 nodes?," in_pod cluster status; }
secret() { kubectl get secret "$name-$1" --output "go-template={{index .data \"$2\" | base64decode}}"; }

# Helm waits for the pods, but not until the DNS has their new addresses.
has_names() {
    local address host
    kubectl get pods --selector "app.kubernetes.io/instance=$name,app.kubernetes.io/component=node" --output json |
        jq -r '.items[] | "\(.status.podIP) \(.spec.hostname).\(.spec.subdomain).shop.svc"' |
        while read -r address host; do says "^$address " getent hosts "$host"; done
}

# refused PATTERN COMMAND...
refused() {
    if "${@:2}" &>refusal; then fail "'${*:2}' succeeded"; fi
    says "$1" cat refusal
}

verify() {
    secret tls ca.crt >"$name.ca"
    HUTONG_PASSWORD=$(secret admin password) exec "$HUTONG_BIN-load" verify --bootstrap "$name.shop.svc:9092" \
        --user admin --ssl-ca "$name.ca" "$@"
}

begin_load() {
    verify --partitions 6 --idempotent --rate 200 --duration 1h --state "$name.state" &>load.log &
    load=$!
    eventually in_pod topic describe verify
}

end_load() {
    kill "$load"
    wait "$load" || fail "the load has failed: $(tail -n 20 load.log)"
    tail -n 12 load.log
}

# With --wait, Helm 4.2 at times fails at once because the pods are still ending.
uninstall() {
    helm uninstall "$name"
    eventually prints '' kubectl get pods --output name \
        --selector "app.kubernetes.io/instance=$name,app.kubernetes.io/component=node"
}

lose_volume() {
    kubectl delete "pvc/data-$name-$1" "pod/$name-$1"
    eventually says "hutong cluster remove $1" kubectl logs "$name-$1"
}

as_alice() {
    timeout 120 kcat -b hutong.shop.svc:9092 -X security.protocol=SASL_SSL -X ssl.ca.location=hutong.ca \
        -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=alice -X "sasl.password=$(<alice.password)" "$@"
}

# own_secret KIND: a secret with a certificate of a new CA. It and the chart's secret trust both CAs.
own_secret() {
    "$HUTONG_BIN" cert create-ca "$1"
    "$HUTONG_BIN" cert create-node "$1" --host "$name.shop.svc,*.$name.shop.svc"
    secret "$1" ca.crt | cat - "$1/ca.crt" >both.crt
    kubectl patch secret "$name-$1" --patch '{"data": {"ca.crt": "'"$(base64 -w 0 both.crt)"'"}}'
    kubectl create secret generic "own-$1" --from-file={ca.crt=both.crt,tls.crt="$1/node.crt",tls.key="$1/node.key"}
}

evict() {
    kubectl create --raw "/api/v1/namespaces/shop/pods/$name-$1/eviction" --filename - \
        <<<'{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "'"$name-$1"'"}}'
}

test_page() {
    name=hutong
    step "page: three nodes"
    as_written 'helm test'
    says 'hutong.authorizer +true' in_pod cluster config list
    begin_load
    step "page: topics, users and settings"
    block operate/apply.md 'cat >shop.toml' | grep -v '^hutong ' | bash -e
    as_written apply.file=
    echo one | as_alice -P -t shop.orders
    prints one as_alice -C -t shop.orders -e -q
    refused 'authorization failed' as_alice -C -t verify -e
    step "an outdated job, as a failed upgrade leaves it, changes nothing"
    helm template hutong packaging/chart --show-only templates/setup.yaml --set 'apply.delete={topics}' \
        --set-literal 'apply.file=[topics.old]' | kubectl create --filename - --output name >outdated
    kubectl wait --for condition=Failed "$(grep job outdated)" --timeout 240s
    says "/work/apply-" kubectl logs -l job-name --all-containers --prefix --ignore-errors
    in_pod topic describe shop.orders >/dev/null
    step "page: five nodes, and then four"
    as_written replicas=5
    has_nodes 5
    refused 'hutong cluster remove 3' helm upgrade hutong packaging/chart --reuse-values --set replicas=3
    refused 'hutong cluster remove 3' helm rollback hutong 1
    roll_out success rollback hutong 3
    refused 'hutong-check' helm upgrade hutong packaging/chart --reuse-values --set open=true
    as_written 'cluster remove 4'
    has_nodes 4
    step "page: a lost volume, and larger ones"
    lose_volume 2
    as_written 'cluster remove 2'
    has_nodes 4
    as_written storage.size=
    step "the budget refuses a second eviction"
    eventually evict 3
    refused 'disruption budget' evict 1
    step "page: less memory"
    as_written limits.memory=
    has_nodes 4
    end_load
    step "an open node beside them, and the example"
    name=open-hutong
    deploy --set open=true
    echo two | timeout 120 kcat -b $name.shop.svc:9092 -P -t orders
    prints two in_pod consume orders --from beginning --until-end
    kubectl create namespace hutong
    says created kubectl -n hutong apply --dry-run=server --validate=strict --filename "$root/docs/examples/kubernetes.yaml"
    helm uninstall hutong $name
}

test_secrets() {
    name=hutong
    step "secrets: a new install on the old volumes, with another password that ends with a newline"
    kubectl delete pvc --selector app.kubernetes.io/instance=hutong
    as_written 'helm test'
    echo kept | kubectl exec -i hutong-0 -- hutong produce kept
    uninstall
    kubectl delete secret hutong-admin
    kubectl create secret generic hutong-admin --from-literal=$'password=p@$$ "w\n'
    refused 'Job' helm install hutong packaging/chart -f values.yaml --wait --wait-for-jobs
    says 'login .* is refused' kubectl logs -l job-name --all-containers --prefix --ignore-errors
    as_written rescue=true
    prints kept in_pod consume kept --until-end
    step "secrets: the rescue works whichever node is the controller"
    deploy --set rescue=true
    for pod in 0 1 2; do
        kubectl exec "hutong-$pod" -- hutong user password admin --new-password-file /etc/hutong/admin/password
    done
    deploy --set rescue=false
    refused 'Connection refused' in_pod topic list --command-config /dev/null --bootstrap 127.0.0.1:19092
    step "secrets: certificates of other CAs"
    own_secret tls
    own_secret peer
    for pod in 0 1 2; do eventually says 'reloaded the certificates' kubectl logs "hutong-$pod"; done
    deploy --set secrets.tls=own-tls,secrets.peer=own-peer
    has_nodes 3
    prints kept in_pod consume kept --until-end
    helm uninstall hutong
}

test_life() {
    local revision
    name=old-hutong
    step "life: one node, and then three"
    kubectl label node machine zone=a
    deploy --set replicas=1,zoneLabel=zone,podLabels.zone=a --set-literal 'apply.file=cluster.log.retention.ms = "3d"'
    begin_load
    deploy --set replicas=3
    has_nodes 3
    step "life: the pod of a lost volume gets the number of the next pod, and then there are five"
    lose_volume 1
    in_pod cluster remove 1
    deploy
    deploy --set replicas=5
    has_nodes 5
    step "life: an upgrade, and its rollback"
    revision=$(helm status $name --output json | jq .version)
    ctr --namespace k8s.io images tag localhost/hutong:{latest,next}
    deploy --set image=localhost/hutong:next --set-literal 'apply.file=cluster.log.retention.ms = "30d"'
    says 'log.retention.ms +2592000000 ' in_pod cluster config list
    roll_out success rollback $name "$revision"
    says 'log.retention.ms +259200000 ' in_pod cluster config list
    end_load
    step "life: a new install on the old volumes, and a backup"
    uninstall
    kubectl create --filename - <<<'{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}'
    deploy --set replicas=5,backup.claim=backups
    (verify --check "$name.state")
    kubectl create job backup --from "cronjob/$name-backup"
    kubectl wait --for condition=Complete job/backup --timeout 240s
    "$HUTONG_BIN" cluster verify "$(kubectl get pvc backups --output 'jsonpath={.spec.volumeName}')/$name"
    helm uninstall $name
}

has_all() { kubectl exec hutong-0 -- hutong consume events --until-end | cmp - sent; }

test_bucket() {
    name=hutong
    step "bucket: old records leave the volumes"
    scratch=$work store_host=$api start_store garage
    export BUCKET="$bucket?endpoint=$endpoint" OWNER
    env | grep ^AWS_ >keys.env
    kubectl delete pvc --selector app.kubernetes.io/instance=hutong
    cp values.yaml usual.yaml
    sed -i 's/^{/{shards: 1, serve: {journal-bytes: 32Mi, segment-bytes: 32Mi}, /' values.yaml
    as_written 'helm test'
    as_written keys.env
    in_pod cluster config set hutong.bucket.pack.ms=1s
    in_pod topic create events --partitions 1 --config={remote.storage.enable=true,local.retention.ms=1s}
    seq -f %0999.0f 120000 >sent
    kubectl exec -i hutong-0 -- hutong produce events <sent
    eventually says 'MiB in the bucket' in_pod topic list
    in_pod cluster backup "$BUCKET"
    step "bucket: a backup on a volume has the packs, too"
    kubectl create --filename - <<<'{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "packs"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}'
    deploy --set backup.claim=packs
    kubectl create job packs --from cronjob/hutong-backup
    kubectl wait --for condition=Complete job/packs --timeout 240s
    "$HUTONG_BIN" cluster verify "file://$work/$(kubectl get pvc packs --output 'jsonpath={.spec.volumeName}')"
    step "bucket: all volumes are lost"
    uninstall
    kubectl delete pvc --selector app.kubernetes.io/instance=hutong
    OWNER=$("$HUTONG_BIN" bucket status "$BUCKET" --json | jq -r '.owners[0].owner')
    as_written bucket.restore=
    has_nodes 3
    has_all
    helm uninstall hutong
    mv usual.yaml values.yaml
}
