# shellcheck shell=bash
# For tests/kubernetes/run: a real Kubernetes on one machine. It only runs in the namespaces of that script.

# The first address of the Services, where pods look for the API server. So no kube-proxy is needed.
api=10.96.0.1

daemon() { "$@" &>"$work/$1.log" & }

isolate() {
    local folder setting
    (($$ == 1)) || fail "--inside is only for tests/kubernetes/run itself"
    ip link set lo up
    ip address add $api/32 dev lo
    echo 1 >/proc/sys/net/ipv4/ip_forward
    for folder in /run /var/lib /var/log; do
        mkdir -p "$work/root$folder"
        mount --bind "$work/root$folder" $folder
    done
    echo "nameserver $api" >resolv.conf
    mount --bind resolv.conf /etc/resolv.conf
    # The kubelet would write these settings of the host. Only those of the network are this test's own.
    for folder in /proc/sys/{vm,kernel}; do mount --bind --read-only "$folder" "$folder"; done
    for setting in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
        echo "${setting#*=}" >"${setting#*/}"
        mount --bind "${setting#*/}" "/proc/sys/${setting%=*}"
    done
    mount --make-rshared /
}

start_control_plane() {
    local token plain=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0)
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >tokens
    "$HUTONG_BIN" cert create-ca pki
    "$HUTONG_BIN" cert create-node pki --host $api
    openssl genrsa -out accounts.key
    daemon etcd --data-dir etcd --unsafe-no-fsync
    daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $api --secure-port 443 \
        --tls-cert-file pki/node.crt --tls-private-key-file pki/node.key --token-auth-file tokens \
        --service-account-{,signing-}key-file=accounts.key --service-account-issuer https://$api \
        --service-cluster-ip-range 10.96.0.0/24 --authorization-mode RBAC --kubelet-preferred-address-types InternalIP
    kubectl config set-cluster test --server https://$api --certificate-authority "$work/pki/ca.crt"
    kubectl config set-credentials test --token "$token"
    kubectl config set-context test --cluster test --user test --namespace shop
    kubectl config use-context test
    eventually kubectl get --raw /readyz
    daemon kube-controller-manager "${plain[@]}" --root-ca-file pki/ca.crt --flex-volume-plugin-dir "$work/plugins"
    daemon kube-scheduler "${plain[@]}"
    kubectl create namespace shop
    kubectl label namespace shop pod-security.kubernetes.io/enforce=restricted
}

start_machine() {
    local image
    mkdir cni
    echo '{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "isDefaultGateway": true,
        "ipam": {"type": "host-local", "subnet": "10.88.0.0/16"}}]}' >cni/pods.conflist
    cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:latest"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$work/cni"}
END
    daemon containerd --config containerd.toml
    for image in *.image.tar; do eventually ctr --namespace k8s.io images import "$image"; done
    cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
oomScoreAdj: 0
makeIPTablesUtilChains: false
resolvConf: ""
clusterDNS: [$api]
evictionHard: {memory.available: 1Mi}
imageGCHighThresholdPercent: 100
volumePluginDir: $work/plugins
END
    daemon kubelet --config kubelet.yaml --kubeconfig "$KUBECONFIG" --hostname-override machine --node-ip $api
    eventually kubectl wait --for condition=Ready node/machine
}

make_volumes() {
    local number
    for number in {1..32}; do
        mkdir "volume-$number"
        cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$number}
spec:
  capacity: {storage: 1Ti}
  accessModes: [ReadWriteOnce]
  local: {path: $work/volume-$number}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}
END
    done | kubectl create --filename -
}

# Answers for headless Services and their pods, by what Kubernetes has published.
serve_names() {
    touch names
    daemon dnsmasq --no-daemon --conf-file= --no-resolv --no-hosts --local=/#/ --addn-hosts "$work/names"
    while sleep 1; do
        kubectl get --raw /apis/discovery.k8s.io/v1/endpointslices | jq -r '.items[]
            | "\(.metadata.labels["kubernetes.io/service-name"]).\(.metadata.namespace).svc" as $service
            | .endpoints[]? | select(.hostname and .conditions.ready)
            | "\(.addresses[0]) \(.hostname).\($service) \($service)"' >names.new || continue
        cmp -s names{.new,} || { mv names{.new,} && kill -HUP $!; }
    done
}

start_kubernetes() {
    export KUBECONFIG=$work/kubeconfig HOME=$work
    unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
    isolate
    step "starting Kubernetes"
    start_control_plane >/dev/null
    start_machine >/dev/null
    make_volumes >/dev/null
    serve_names &
}

# Each pod has a container that only waits.
build_pause_image() {
    local buildah=(buildah --root "$work/store" --runroot "$work/run" --storage-driver vfs)
    "${buildah[@]}" from --name pause scratch
    "${buildah[@]}" copy pause /usr/bin/catatonit /pause
    "${buildah[@]}" config --entrypoint '["/pause", "-P"]' pause
    "${buildah[@]}" commit --quiet pause "docker-archive:$work/pause.image.tar:localhost/pause:latest"
}
