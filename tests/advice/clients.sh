# shellcheck shell=bash
# The advice that producers, consumers and administrators of a single node get.

part_produce() {
    lone 1 --no-auto-create-topics
    refuses "doesn't exist" produce t <<<1
    follow said 'topic create'
    write t 1 10
    hutong topic alter t --config retention.ms=1h
    refuses 'before they are due' produce t --delay 2h <<<11
    follow said 'topic alter'
    write t 11 20 --delay 2h
    refuses 'needs a setting' produce jobs --priority 2 <<<1
    follow said 'topic create'
    write jobs 1 10 --priority 2
    has jobs 1 10

    printf '%02000000d\n' 21 >large
    refuses max.message.bytes produce t large
    follow said 'topic alter'
    hutong produce t large
    hutong consume t --until-end | cmp - <(seq 20 && cat large)
}

part_settings() {
    lone 1
    write t 1 10
    hutong cluster config set log.retention.ms=1d
    stop 1
    lone 1 --set log.retention.ms=2d
    await grep 'the cluster keeps log.retention.ms' n1.log
    follow n1.log 'cluster config set' log.retention.ms=2d
    says 172800000 cluster config list log.retention.ms --json
    has t 1 10
}

part_rights() {
    local ann=(--user ann --password-file secret)
    export HUTONG_USER=admin HUTONG_PASSWORD=password-of-admin
    HUTONG_BOOTSTRAP_PASSWORD=$HUTONG_PASSWORD start_node n1 n1.log --shards 1 --segment-bytes 32MiB --insecure \
        --listeners "SASL_PLAINTEXT://$(at 1)" --bootstrap-user admin
    wait_for_nodes
    await hutong topic list
    write t 1 10
    echo password-of-ann >secret
    refuses 'no user ann' user password ann <secret
    follow said 'user create' ann <<<another-password
    refuses 'ann exists' user create ann <secret
    follow said 'user password' ann <secret
    hutong acl disable
    has t 1 10 "${ann[@]}"

    says 'ACLs are off' acl list
    follow said 'acl enable'
    refuses 'lacks a right' consume t --until-end "${ann[@]}"
    sed -i 's/USER OPERATION/ann read/; s/--topic NAME/--topic t/' said
    follow said 'acl allow'
    has t 1 10 "${ann[@]}"

    follow "$root/src/http/ui/web/views/access.js" 'quota set' --for-user ann --consumer-byte-rate 1
    refuses 'above 0' quota set --for-user ann --consumer-byte-rate 0
    follow said 'quota remove' --for-user ann
    has t 1 10 "${ann[@]}"

    says 'its name keeps' user delete ann
    follow said 'acl remove' ann read --topic t
    hutong user create ann <secret
    refuses 'lacks a right' consume t --until-end "${ann[@]}"
    refuses 'last super user' user delete admin
    follow said 'user super' ann
    hutong user delete admin "${ann[@]}"
    has t 1 10 "${ann[@]}"
}
