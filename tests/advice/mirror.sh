# shellcheck shell=bash
# The advice about copies. Node 1 is the target, and node 2 the source.

start_mirror() {
    "$hutong" mirror run --from "$(at 2)" "$@" &>mirror.log &
    mirror=$!
}

part_promote() {
    lone 1
    lone 2
    on 2 write t 1 10
    says "'hutong mirror run' must" mirror status --from "$(at 2)"
    start_mirror
    await has t 1 10
    kill_job "$mirror"
    on 2 write t 11 20
    refuses 'is a mirror' produce t <<<21
    mv said refusal
    # Neither way leaves the records behind that aren't copied yet.
    refuses --from mirror promote t
    refuses "'hutong mirror run' must be running" mirror promote t --from "$(at 2)" --wait 0
    start_mirror
    follow refusal 'mirror promote' t --from "$(at 2)"
    write t 21 30
    has t 1 30
}

part_rights_of_a_copy() {
    local node open=allow.everyone.if.no.acl.found=true
    for node in 1 2; do lone $node --super-users User:ANONYMOUS; done
    on 2 hutong acl enable
    on 2 write t 1 10
    refuses 'the target has them off' mirror run --from "$(at 2)"
    follow said 'acl enable'
    # The mirror leaves this ACL to the operator, who has made it in both clusters.
    for node in 1 2; do on $node hutong acl allow ann read --topic t; done
    on 2 hutong cluster config set $open
    on 2 hutong cluster config set log.retention.ms=30d
    hutong mirror check --from "$(at 2)" >notes
    grep "${open%=*} of the brokers: set it" notes >said
    follow said 'cluster config' set $open
    grep 'log.retention.ms of the brokers' notes >said
    follow said 'cluster config set' log.retention.ms=30d
    if says "here, which 'hutong" mirror check --from "$(at 2)"; then fail "the advice hasn't helped"; fi
    start_mirror
    await has t 1 10
    on 2 hutong acl remove ann read --topic t
    refuses 'only the source has removed' mirror promote t --from "$(at 2)"
    follow said 'acl remove' ann read --topic t
    hutong mirror promote t --from "$(at 2)"
    if says ann acl list; then fail "the ACL is back"; fi
    write t 11 20
    has t 1 20
}

# The copies are the only place that still has these records.
part_source_has_lost() {
    local topic
    lone 1
    lone 2
    for topic in short gone other remade; do on 2 write $topic 1 10; done
    stop 2
    cp -a n2 old
    lone 2
    for topic in short gone other remade; do on 2 write $topic 11 20; done
    start_mirror
    for topic in short gone other remade; do await has $topic 1 20; done
    kill_job "$mirror"
    stop 2
    rm -r n2
    mv old n2
    lone 2
    on 2 hutong topic delete gone remade
    for topic in other remade; do on 2 write $topic 51 90; done
    start_mirror
    for topic in short gone; do
        refuses 'keep ' mirror status --from "$(at 2)" --topics $topic
        follow said 'mirror promote --force' $topic
    done
    # For these two, the advice is that of the table in docs/operate/mirror.md.
    await grep 'other records than the copy' mirror.log
    await grep 'was made anew' mirror.log
    hutong mirror promote --force other remade
    for topic in short gone other remade; do
        write $topic 21 30
        has $topic 1 30
    done
}

part_letters_to_a_copy() {
    lone 1
    lone 2
    on 2 hutong topic create dlq.jobs --config errors.deadletterqueue.group.enable=true
    on 2 write dlq.jobs 1 10
    start_mirror
    await has dlq.jobs 1 10
    write jobs 11 13
    hutong group alter workers --config=errors.deadletterqueue.{topic.name=dlq.jobs,copy.record.enable=true}
    "$hutong" consume jobs --queue workers --from beginning --exec 'exit 65' &>worker.log &
    await grep "'hutong mirror promote dlq.jobs'" n1.log
    follow n1.log 'mirror promote' --from "$(at 2)"
    await has dlq.jobs 1 13
}

# Hutong serves no damaged batch, so a relay on port 3 changes the word "rotten" in the source's responses.
start_rotting_relay() {
    python3 - $((port + 3)) $((port + 2)) &>relay.log <<'PYTHON' &
import asyncio, sys

async def forward(reader, writer, word):
    try:
        while True:
            size = await reader.readexactly(4)
            frame = await reader.readexactly(int.from_bytes(size, "big"))
            writer.write(size + frame.replace(b"rotten", word))
    except (EOFError, OSError):
        writer.close()

async def relay(requests, client):
    responses, node = await asyncio.open_connection("127.0.0.1", sys.argv[2])
    await asyncio.gather(forward(requests, node, b"rotten"), forward(responses, client, b"ROTTEN"))

async def main():
    server = await asyncio.start_server(relay, "127.0.0.1", sys.argv[1])
    print("listening", flush=True)
    await server.serve_forever()

asyncio.run(main())
PYTHON
    await grep listening relay.log
}

part_damaged_batch() {
    start_rotting_relay
    lone 1
    lone 2 --advertise "$(at 3)"
    on 2 write t 1 10
    on 2 hutong produce t <<<rotten
    on 2 write t 11 20
    start_mirror
    await grep 'batch at offset 10 is damaged.*--skip-lost' mirror.log
    await has t 1 10
    kill_job "$mirror"
    on 2 follow mirror.log 'topic trim' t --partition 0 --before 11 --execute
    start_mirror --skip-lost
    await has t 11 20 --from 11
    hutong mirror promote t --from "$(at 2)"
    # Only the records behind the batch are safe: a trim takes the earlier ones with it, and the copy follows.
    has t 11 20 --from 11
}
