"""The rows for many clients, topics, partitions, groups, transactions, users, ACLs and quotas."""

import resource
from pathlib import Path

import inputs
from kafka import Client
from rig import Bench, free_address

PARTITIONS = 3


def make_topics(bench: Bench, count: int) -> list[str]:
    """Writes topics.toml. Every fifth topic has settings of its own."""
    names = inputs.names(bench.random, count)
    settings = [f'settings.retention.ms = "{8 + at % 90}d"\n' if at % 5 == 0 else "" for at in range(count)]
    tables = (f'[topics."{name}"]\npartitions = {PARTITIONS}\n{own}' for name, own in zip(names, settings, strict=True))
    Path("topics.toml").write_text("".join(tables))
    return names


def topics(bench: Bench) -> None:
    names = make_topics(bench, bench.size(1000, "topics and consumer groups"))
    node = bench.serve("data")
    bench.row("hutong apply topics.toml")
    bench.row("hutong apply topics.toml", note="with nothing to change")
    groups, client = inputs.names(bench.random, len(names)), Client(bench)
    for group, topic in zip(groups, names, strict=True):
        client.commit(group, [topic], PARTITIONS)
    client.commit("all", names, PARTITIONS)
    Path("topics").write_text("\n".join(names[len(names) // 2 :]))
    Path("groups").write_text("\n".join(groups[: len(groups) // 10]))
    Path("other-groups").write_text("\n".join(f"--group {group}" for group in groups[-len(groups) // 10 :]))
    bench.env.update(TOPIC=names[0], GROUP=groups[0])
    bench.run("echo one | hutong produce $TOPIC")
    look_at_topics(bench, names[0], groups[0])
    change_topics(bench)
    bench.stop(node)
    bench.call("hutong serve", lambda: bench.serve("data"), note="until it is ready")
    bench.row("hutong group delete $(cat groups)", "kafka-consumer-groups.sh --delete $(cat other-groups)", "a tenth")
    bench.row("hutong topic delete $(cat topics)", note="half")
    use_trash(bench)


def use_trash(bench: Bench) -> None:
    bench.row("hutong topic list --deleted")
    bench.route("GET page/api/trash")
    first = bench.ask("GET page/api/trash")["rows"][0]
    bench.route("POST page/api/change/undelete-topic", id=first["id"], topic=first["name"])
    bench.row("hutong topic undelete --all")
    bench.run("hutong topic delete $(cat topics)")
    bench.row("hutong topic purge $(cat topics)")


def look_at_topics(bench: Bench, topic: str, group: str) -> None:
    bench.row("hutong export")
    bench.row("hutong topic list", "kcat -b $HUTONG_BOOTSTRAP -L")
    bench.row("hutong topic list --json", "kcat -b $HUTONG_BOOTSTRAP -L -J")
    bench.row("hutong topic describe", "kafka-topics.sh --describe")
    bench.row("hutong topic describe --json")
    bench.row("hutong topic describe $TOPIC", "kafka-topics.sh --describe --topic $TOPIC")
    bench.row("hutong topic moves")
    bench.row("hutong group list", "kafka-consumer-groups.sh --list")
    bench.row("hutong group describe $GROUP", "kafka-consumer-groups.sh --describe --group $GROUP")
    bench.row("hutong group describe all", "kafka-consumer-groups.sh --describe --group all", "which reads all topics")
    bench.row("hutong group describe $(cat groups)", "kafka-consumer-groups.sh --describe $(cat other-groups)", "a tenth")
    bench.row("hutong consume $TOPIC -e", "kcat -b $HUTONG_BOOTSTRAP -C -e -q -X fetch.wait.max.ms=10 -t $TOPIC")
    bench.row("hutong consume --regex '.*' -e")
    bench.row("hutong cluster status")
    bench.row("hutong cluster balance --dry-run")
    bench.row("hutong cluster config list", "kafka-configs.sh --describe --all --broker 0")
    bench.row("hutong top $METRICS --once --interval 0.1")
    bench.route("GET page/")
    bench.route("GET page/api/nodes", disks=1)
    bench.route("GET page/api/trouble")
    bench.route("GET page/api/topics", "kcat -b $HUTONG_BOOTSTRAP -L -J")
    bench.route("GET page/api/settings", topic=topic)
    bench.route("GET page/api/moves", topic=topic)
    bench.route("GET page/api/groups")
    bench.route("GET page/api/groups", note="of one topic", topic=topic)
    bench.route("GET page/api/group", group=group)
    bench.route("GET page/api/group", note="which reads all topics", group="all")
    bench.route("GET page/api/reset", note="of all topics", group="all", to="latest")
    bench.route("GET page/snapshot.json")
    bench.route("GET metrics/metrics")
    bench.route("GET metrics/snapshot.json")
    bench.route("GET metrics/ready")
    bench.route("GET metrics/healthz")
    bench.route("GET metrics/")


def change_topics(bench: Bench) -> None:
    bench.row("hutong topic create new", "kafka-topics.sh --create --topic other")
    bench.row("hutong produce newer <<<one", "kcat -b $HUTONG_BOOTSTRAP -P -t newest <<<one", "which makes the topic")
    bench.row("hutong topic alter new -c retention.ms=30d", "kafka-configs.sh --alter --topic other --add-config retention.ms=2592000000")
    bench.row("hutong topic delete new", "kafka-topics.sh --delete --topic other")
    timeout = "consumer.session.timeout.ms=50000"
    bench.row(
        "hutong group alter all -c consumer.session.timeout.ms=50000", f"kafka-configs.sh --alter --group other --add-config {timeout}"
    )
    reset = "kafka-consumer-groups.sh --reset-offsets --group all --all-topics --to-earliest --execute"
    bench.row("hutong group reset-offsets all --all-topics --to-latest --execute", reset)
    brokers = "kafka-configs.sh --alter --entity-type brokers --entity-default"
    bench.row("hutong cluster config set log.retention.ms=30d", f"{brokers} --add-config message.max.bytes=2000000")
    bench.row("hutong cluster config unset log.retention.ms", f"{brokers} --delete-config message.max.bytes")
    bench.route("POST page/api/change/create-topic", topic="typed")
    bench.route("GET page/api/topic-id", topic="typed")
    bench.route("GET page/api/producer")
    bench.route("POST page/api/change/alter-topic", topic="typed", confirm="typed", settings="retention.ms=30d")
    bench.route("POST page/api/change/delete-topic", topic="typed", confirm="typed")
    offsets = bench.ask("GET page/api/reset", group="all", to="earliest")["offsets"]
    bench.route("POST page/api/change/reset-offsets", note="of all topics", group="all", confirm="all", offsets=offsets)


def partitions(bench: Bench) -> None:
    count, line = bench.size(1000, "partitions of one topic"), inputs.documents(bench.random)
    bench.serve("data")
    bench.env["PARTITIONS"] = str(count)
    Path("lines").write_text("".join(f"{key}\t{line()}\n" for key in range(20 * count)))
    bench.row("hutong topic create wide --partitions $PARTITIONS", "kafka-topics.sh --create --topic other --partitions $PARTITIONS")
    bench.run("hutong topic create other --partitions $PARTITIONS --if-not-exists")
    bench.row("hutong produce wide -K '\\t' lines", "kcat -b $HUTONG_BOOTSTRAP -P -t other -K '\\t' -l lines")
    Client(bench).commit("readers", ["wide"], count)
    bench.row("hutong consume wide -e", "kcat -b $HUTONG_BOOTSTRAP -C -e -q -X fetch.wait.max.ms=10 -t wide")
    bench.row("hutong topic describe wide", "kafka-topics.sh --describe --topic wide")
    bench.row("hutong group list", "kafka-consumer-groups.sh --describe --all-groups")
    bench.row("hutong group describe readers", "kafka-consumer-groups.sh --describe --group readers")
    bench.route("GET page/api/partitions", topic="wide")
    bench.route("GET page/api/ranges", topic="wide", time=1)
    bench.route("GET page/api/group", group="readers")
    bench.route("GET metrics/metrics")
    reset = "kafka-consumer-groups.sh --reset-offsets --group readers --all-topics --by-duration PT1H --execute"
    bench.row("hutong group reset-offsets readers --all-topics --to-time 1h --execute", reset)
    bench.row("hutong consume wide -e --group readers")
    bench.row("hutong topic trim wide --before end --execute")
    bench.row("hutong topic delete wide", "kafka-topics.sh --delete --topic other")


def members(bench: Bench) -> None:
    names = make_topics(bench, bench.size(200, "consumer groups that run and lag, each in a topic of its own"))
    bench.serve("data", "--group-initial-rebalance-delay-ms 0")
    bench.run("hutong apply topics.toml")
    client = Client(bench)
    for name in names:
        client.commit(name, [name], PARTITIONS)
        client.join(name, name, PARTITIONS)
        bench.request("POST page/api/change/send-record", topic=name, value="unread")
    bench.row("hutong group list", "kafka-consumer-groups.sh --describe --all-groups")
    bench.row("hutong topic describe")
    bench.route("GET page/api/groups")
    bench.route("GET page/api/lagging")
    bench.route("GET metrics/metrics")


def clients(bench: Bench) -> None:
    ids = inputs.names(bench.random, bench.size(1000, "connections, each with its own client id, that read a topic"))
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    bench.serve("data")
    bench.run("hutong topic create orders")
    for name in ids:
        Client(bench, name).fetch("orders")
    bench.row("hutong client list")
    bench.row("hutong client list --topic orders --json")
    bench.row("hutong topic describe orders")
    bench.route("GET page/api/clients")


def transactions(bench: Bench) -> None:
    ids = inputs.names(bench.random, bench.size(200, "open transactions"))
    bench.serve("data")
    bench.run(f"hutong topic create ledger --partitions {PARTITIONS}")
    client = Client(bench)
    for name in ids:
        client.begin(name, "ledger", PARTITIONS)
    Path("ids").write_text("\n".join(ids))
    bench.env["ID"] = ids[0]
    bench.row("hutong transaction list", "kafka-transactions.sh list")
    bench.row("hutong transaction list --older-than 1ms")
    bench.row("hutong transaction describe $ID", "kafka-transactions.sh describe --transactional-id $ID")
    bench.row("hutong transaction describe $(cat ids)", note="all")
    bench.row("hutong transaction describe --topic ledger", "kafka-transactions.sh describe-producers --topic ledger --partition 0")
    bench.route("GET page/api/transactions")
    bench.row("hutong transaction abort $ID")
    shown = bench.ask("GET page/api/transactions", filter=ids[1])["rows"]
    began = next(row["began"] for row in shown if row["name"] == ids[1])
    bench.route("POST page/api/change/abort-transaction", id=ids[1], confirm=ids[1], began=began)


def access(bench: Bench) -> None:
    users = inputs.names(bench.random, bench.size(100, "users, each with a quota and 20 ACLs"))
    topics = inputs.names(bench.random, 10 * len(users))
    Path("password").write_text(password := bench.random.randbytes(12).hex())
    Path("access.toml").write_text("".join(rights(user, bench.random.sample(topics, 10)) for user in users))
    jaas = f'org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="{password}";'
    Path("login").write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={jaas}\n")
    address = free_address()
    bench.serve("data", f"--listeners SASL_PLAINTEXT://{address} --bootstrap-user admin --bootstrap-password-file password", address)
    bench.env.update(HUTONG_USER="admin", HUTONG_PASSWORD=password, NAME=users[0])
    bench.row("hutong apply access.toml")
    bench.row("hutong apply access.toml", note="with nothing to change")
    bench.row("hutong export")
    configs, acls = "kafka-configs.sh --command-config login", "kafka-acls.sh --command-config login"
    scram = f"{configs} --alter --user bob --add-config SCRAM-SHA-256=[password=secret],SCRAM-SHA-512=[password=secret]"
    bench.row("hutong user create ann --new-password-file password", scram)
    bench.row("hutong user password ann --new-password-file password", scram)
    bench.row("hutong user super ann")
    bench.row("hutong user list", f"{configs} --describe --entity-type users")
    bench.row("hutong user describe $NAME", f"{configs} --describe --user $NAME")
    bench.row("hutong user delete ann", f"{configs} --alter --user bob --delete-config SCRAM-SHA-256,SCRAM-SHA-512")
    bench.row("hutong acl allow ann read --topic a", f"{acls} --add --allow-principal User:bob --operation read --topic a")
    bench.row("hutong acl deny ann read --topic b", f"{acls} --add --deny-principal User:bob --operation read --topic b")
    bench.row("hutong acl produce ann --topic c", f"{acls} --add --allow-principal User:bob --producer --topic c")
    bench.row("hutong acl consume ann --topic d --group e", f"{acls} --add --allow-principal User:bob --consumer --topic d --group e")
    bench.row("hutong acl list", f"{acls} --list")
    bench.row("hutong acl explain ann read --topic a")
    bench.row("hutong acl remove ann read --topic a", f"{acls} --remove --force --allow-principal User:bob --operation read --topic a")
    bench.row(
        "hutong quota set --for-user ann --producer-byte-rate 1MiB", f"{configs} --alter --user bob --add-config producer_byte_rate=1048576"
    )
    bench.row("hutong quota list", f"{configs} --describe --entity-type users")
    bench.row("hutong quota remove --for-user ann", f"{configs} --alter --user bob --delete-config producer_byte_rate")

    def log_in() -> None:
        bench.session = bench.ask("POST page/api/session", mechanism="SCRAM-SHA-256", user="admin", password=password)["token"]

    bench.call("POST page/api/session", log_in)
    bench.route("GET page/api/session")
    bench.route("GET page/api/users")
    bench.route("GET page/api/acls")
    bench.route("GET page/api/quotas")
    bench.route("DELETE page/api/session")
    bench.row("hutong acl disable")
    bench.row("hutong acl enable")


def rights(user: str, topics: list[str]) -> str:
    acls = "".join(f'[[acls]]\nprincipal = "{user}"\nallow = ["read", "write"]\ntopic = "{topic}"\n' for topic in topics)
    return f'[users."{user}"]\npassword-file = "password"\n{acls}[[quotas]]\nuser = "{user}"\nproducer-byte-rate = "10Mi"\n'
