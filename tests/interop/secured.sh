# Functions for other scripts to source, after broker.sh. They set up a broker with TLS, logins and
# ACLs, by the commands that an operator uses.
# shellcheck shell=bash

# start_secured_broker DIR [OPTION]...: starts a broker that has a listener for SASL over TLS at
# $sasl_address, and one for mutual TLS at $ssl_address. Its certificates are in DIR/tls. From then
# on, `hutong` logs in as the super user, with DIR/admin.properties.
start_secured_broker() {
    local dir=$1 port
    shift
    take_ports
    sasl_address=127.0.0.1:$port
    ssl_address=127.0.0.1:$((port + broker_shards))
    metrics_address=127.0.0.1:$((port + 2 * broker_shards))
    log=$dir/broker.log

    "${hutong:?}" cert create-ca "$dir/tls" >/dev/null
    "$hutong" cert create-node "$dir/tls" --host 127.0.0.1 >/dev/null
    openssl rand -hex 16 >"$dir/admin.password"
    start_broker "$dir/data" "" "$log" --metrics "$metrics_address" --segment-bytes 32MiB \
        --listeners "SASL_SSL://$sasl_address,SSL://$ssl_address" \
        --ssl-certificate "$dir/tls/node.crt" --ssl-key "$dir/tls/node.key" \
        --ssl-ca "$dir/tls/ca.crt" --ssl-client-auth required \
        --bootstrap-user admin --bootstrap-password-file "$dir/admin.password" "$@"
    log_in "$dir"
}

# start_secured_cluster DIR [OPTION]...: does the same with three nodes of four shards. Each of the two
# listeners has one port, behind the HAProxy of the manual. The script must have mounts of its own.
start_secured_cluster() {
    local dir=$1 port node ip ca listener
    shift
    take_ports
    local inside=$port sasl=$((port + 4)) ssl=$((port + 5)) metrics=$((port + 6)) front=$((port + 7))
    sasl_address=kafka.example.org:$front ssl_address=kafka.example.org:$((front + 1))
    metrics_address=127.0.0.1:$metrics,127.0.0.2:$metrics,127.0.0.3:$metrics
    log=$dir/broker.log
    {
        cat /etc/hosts
        printf '127.0.0.1 %s.example.org\n' kafka s{0..3}.broker{1..3}
        printf '127.0.0.%s broker%s.example.org\n' 1 1 2 2 3 3
    } >"$dir/hosts"
    mount --bind "$dir/hosts" /etc/hosts

    for ca in tls peer; do
        "$hutong" cert create-ca "$dir/$ca"
        "$hutong" cert create-node "$dir/$ca" --host={kafka,broker{1..3},\*.broker{1..3}}.example.org
    done >/dev/null
    openssl rand -hex 16 >"$dir/admin.password"
    for node in 1 2 3; do
        ip=127.0.0.$node
        start_node "$dir/data-$node" "$dir/node-$node.log" --node-id "$node" --cluster-id secured --shards 4 \
            --peers "1@broker1.example.org:$inside,2@broker2.example.org:$inside,3@broker3.example.org:$inside" \
            --listeners "INSIDE://$ip:$inside,SASL_SSL://$ip:$sasl,SSL://$ip:$ssl" --listener-security-protocol-map INSIDE:SASL_SSL \
            --advertised-listeners "SASL_SSL://s{shard}.broker$node.example.org:$front,SSL://s{shard}.broker$node.example.org:$((front + 1))" \
            --ssl-certificate "$dir/tls/node.crt" --ssl-key "$dir/tls/node.key" --ssl-ca "$dir/tls/ca.crt" --ssl-client-auth required \
            --peer-certificate "$dir/peer/node.crt" --peer-key "$dir/peer/node.key" --peer-ca "$dir/peer/ca.crt" \
            --bootstrap-user admin --bootstrap-password-file "$dir/admin.password" \
            --metrics "$ip:$metrics" --segment-bytes 32MiB "$@"
        broker_pid=$!
    done
    wait_for_nodes
    for listener in 0 1; do
        sed -e "s/:443/127.0.0.1:$((front + listener))/" -e "s/:9443/:$((sasl + listener))/" \
            "${here:?}/../../docs/examples/haproxy.cfg" >"$dir/haproxy-$listener.cfg"
        haproxy -db -f "$dir/haproxy-$listener.cfg" </dev/null >>"$log" 2>&1 &
    done
    log_in "$dir"
}

log_in() {
    local end=$((SECONDS + patience))
    scram_properties "$1" SCRAM-SHA-512 admin "$(<"$1/admin.password")" >"$1/admin.properties"
    unset HUTONG_USER HUTONG_PASSWORD HUTONG_SSL_CA
    export HUTONG_BOOTSTRAP=$sasl_address HUTONG_COMMAND_CONFIG=$1/admin.properties
    until "$hutong" cluster status &>"$1/status"; do
        ((SECONDS < end)) || { tail -n 20 "$1/status" "$1"/*.log >&2 && return 1; }
        sleep 0.3
    done
}

# scram_properties DIR MECHANISM USER PASSWORD: prints a client's properties for that broker.
scram_properties() {
    cat <<END
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=$1/tls/ca.crt
sasl.mechanism=$2
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="$3" password="$4";
END
}
