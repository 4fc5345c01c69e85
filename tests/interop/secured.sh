# Functions for other scripts to source, after broker.sh. They set up a broker with TLS, logins and
# ACLs, by the commands that an operator uses.
# shellcheck shell=bash

# start_secured_broker DIR [OPTION]...: starts a broker that has a listener for SASL over TLS at
# $sasl_address, and one for mutual TLS at $ssl_address. Its certificates are in DIR/tls. From then
# on, `hutong` logs in as the super user, with DIR/admin.properties.
start_secured_broker() {
    local dir=$1 port
    shift
    port=$(broker_shards=$((2 * ${broker_shards:?} + 1)) free_ports)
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

    scram_properties "$dir" SCRAM-SHA-512 admin "$(<"$dir/admin.password")" >"$dir/admin.properties"
    unset HUTONG_USER HUTONG_PASSWORD HUTONG_SSL_CA
    export HUTONG_BOOTSTRAP=$sasl_address HUTONG_COMMAND_CONFIG=$dir/admin.properties
    "$hutong" acl enable >/dev/null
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
