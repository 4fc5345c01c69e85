# shellcheck shell=bash
# The advice that users of the schema registry get.

part_schemas() {
    lone 1 --registry "$(at 9)"
    HUTONG_REGISTRY_URL=http://$(at 9)
    export HUTONG_REGISTRY_URL
    echo '"long"' >long.avsc
    echo '"int"' >int.avsc
    refuses 'no subject t-value' produce t --encode <<<1
    follow said 'schema register' t-value long.avsc
    write t 1 10 --encode
    refuses 'only the built-in schema registry' produce _schemas <<<1
    follow said schema register u-value int.avsc

    hutong topic alter _schemas --config hutong.registry=false
    hutong topic delete _schemas
    refuses 'is in the trash' schema register v-value long.avsc
    follow said 'topic undelete'
    follow said 'schema adopt' --execute
    await hutong schema register v-value long.avsc
    hutong schema show u-value | cmp - int.avsc
    has t 1 10 --decode
}
