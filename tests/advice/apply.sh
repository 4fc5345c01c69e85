# shellcheck shell=bash
# Files for 'hutong apply', also while the nodes of a cluster change.

part_exported_file() {
    lone 1
    hutong topic create t --config retention.ms=-1
    seq -f '{"timestamp":1500000000000,"value":"%.0f"}' 10 | hutong produce t --json
    hutong export >all.toml
    hutong topic alter t --config retention.ms=36500d
    hutong export --help >said
    follow said apply all.toml --delete topics,settings
    hutong export | cmp - all.toml
    has t 1 10
}

part_apply_after_growth() {
    local node
    lone 1 --cluster-id test --peers "$(peers 1)"
    write t 1 10
    hutong export >all.toml
    # The chart's job repeats the command, and a node that has never run must fail both times.
    for _ in 1 2; do refuses . cluster grow "$(peers 1 2)" --wait 3; done
    for node in 2 3; do launch $node --cluster-id test --join --peers "$(peers 1 2 3)"; done
    hutong cluster grow "$(peers 1 2 3)"
    hutong apply all.toml 2>said
    grep -q 'keeps its replication-factor 3' said
    has t 1 10
}

part_apply_past_a_removed_node() {
    three_nodes
    printf '[topics.t]\nsettings.retention.ms = "30d"\n' >shop.toml
    hutong apply shop.toml
    on 2 hutong cluster remove 1
    on 2 hutong topic alter t --config retention.ms=1h
    HUTONG_BOOTSTRAP=$(at 1),$(at 2) hutong apply shop.toml
    on 2 says '"30d"' export
    on 2 has t 1 30
}
