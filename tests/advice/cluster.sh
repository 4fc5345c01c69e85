# shellcheck shell=bash
# The advice about the nodes of a cluster.

peers() {
    local node
    for node; do echo "$node@$(at "$node")"; done | paste -sd ,
}
member() { launch "$1" --cluster-id test --peers "$(peers 1 2 3)" --groups 2 "${@:2}"; }
members() {
    local node
    for node; do member "$node"; done
    wait_for_nodes
}
is_well() { hutong cluster status; }
knows_all_directories() { [[ -s n$1/nodes.json ]] && ! grep 00000000-0000 "n$1/nodes.json"; }

# Three nodes with these options, and the records 1 to 30 in the topic t.
three_nodes() {
    local node
    for node in 1 2 3; do member $node "$@"; done
    wait_for_nodes
    hutong topic create t --partitions 3
    spread t 1 30
    for node in 1 2 3; do await knows_all_directories $node; done
    await is_well
}

# join N OTHER...: starts an empty node, and adds it as its log says.
join() {
    launch "$1" --cluster-id test --join --peers "$(peers "$@")"
    await grep "'hutong cluster add $1@" "n$1.log"
    sed "s/HOST:PORT/$(at "$1")/" "n$1.log" >said
    follow said "cluster add $1@"
    wait_for_nodes
}

# has_alone N LAST: stops the nodes 1, 2 and N, and reads the topic t from the disk of N.
has_alone() {
    await is_well
    stop 1 2 "$1"
    hutong cluster recover "n$1" --give-up-other-nodes
    lone "$1"
    on "$1" has t 1 "$2"
}

# Nodes 1 and 2 go on from copies with 30 records, and node 3 comes back with 60.
two_old_copies() {
    three_nodes
    stop 1 2 3
    mkdir old
    cp -a n1 n2 old
    members 1 2 3
    spread t 31 60
    await hutong cluster transfer 1 3
    has t 1 60
    stop 1 2 3
    rm -r n1 n2
    mv old/* .
    members 1 2
    # Their term must pass that of node 3, or it would be elected and fill them.
    for _ in 1 2 3; do await hutong cluster transfer 1 1 && await hutong cluster transfer 1 2; done
    spread t 31 40
    member 3
    starting=()
    await grep 'older than what was acknowledged' n3.log
}

part_keep_the_newer_node() {
    two_old_copies
    stop 1 2 3
    follow n3.log 'cluster recover' n3 --give-up-other-nodes
    members 3
    on 3 has t 1 60
    on 3 join 4 3
    on 4 spread t 61 70
    on 4 has t 1 70
}

part_keep_the_older_nodes() {
    two_old_copies
    stop 3
    follow n3.log 'cluster remove' 3
    join 4 1 2
    has t 1 40
    has_alone 4 40
}

part_backup_as_member() {
    three_nodes
    on 3 hutong backup n3 copy
    spread t 31 60
    stop 3
    rm -r n3
    mv copy n3
    member 3
    is_turned_away 3 'two clusters of one name'
    follow n3.log 'cluster remove'
    join 4 1 2
    has t 1 60
    has_alone 4 60
}

# The disk isn't lost, but only not mounted, and it has the only copy of a partition.
part_unmounted_disk() {
    three_nodes
    hutong topic create single --partitions 3 --replication-factor 1
    spread single 1 30
    stop 3
    mv n3 unmounted
    member 3
    is_turned_away 3 "another data directory.*'hutong cluster remove 3'"
    refuses single cluster remove 3
    rm -rf n3
    mv unmounted n3
    members 3
    has t 1 30
    has single 1 30
}

part_shrink() {
    three_nodes
    hutong topic create single --partitions 3 --replication-factor 1
    spread single 1 30
    refuses 'lacks node 3' cluster grow "$(peers 1 2)"
    follow said 'cluster remove'
    kill_job "${nodes[3]}" 2>/dev/null || has_ended "${nodes[3]}"
    hutong cluster grow "$(peers 1 2)"
    has t 1 30
    has single 1 30
}

part_upgrade_without_a_node() {
    three_nodes --cluster-level 6
    await says "'hutong cluster upgrade'" cluster status
    cp said advice
    stop 3
    await says "'hutong cluster remove'" cluster upgrade
    follow said 'cluster remove' 3
    follow advice 'cluster upgrade'
    has t 1 30
}

part_mixed_backups() {
    local node
    three_nodes
    hutong cluster backup older
    spread t 31 60
    hutong cluster backup newer
    stop 1 2 3
    rm -r n1 n2 n3
    hutong cluster restore older n1 --node-id 1 --peers "$(peers 1 2 3)"
    hutong cluster restore newer n2 --node-id 2 --peers "$(peers 1 2 3)"
    member 1
    member 2
    starting=()
    await grep "weren't restored from the same backup" n1.log
    for node in 1 2; do kill_job "${nodes[node]}" 2>/dev/null || has_ended "${nodes[node]}"; done
    rm -r n1 n2
    for node in 1 2 3; do follow n1.log 'cluster restore' newer n$node --node-id $node --peers "$(peers 1 2 3)"; done
    members 1 2 3
    has t 1 60
}

part_leaders() {
    three_nodes
    says 'fewer Raft groups than there are shards' cluster status
    follow said 'cluster add-groups'
    await is_well
    follow said 'cluster balance'
    await is_well
    if says 'fewer Raft groups than there are shards' cluster status; then fail "the advice hasn't helped"; fi
    spread t 31 60
    has t 1 60

    hutong cluster balance --help >help
    await follow help 'cluster transfer' 1 3
    has t 1 60

    hutong cluster drain 2
    hutong cluster drain 3
    refuses 'drained' cluster drain 1
    sed -i 's/NODE/2/' said
    follow said 'cluster drain'
    hutong cluster drain 1
    has t 1 60
}
