"""The rows for backups, mirrors and changes of a cluster, and for the commands that need no node."""

import json
from pathlib import Path

import inputs
from kafka import Client
from objects import PARTITIONS, make_topics
from records import KCAT_READS, KCAT_WRITES
from rig import Bench, free_address


def fill(bench: Bench, usual_megabytes: int) -> list[str]:
    """Writes records to the topic `orders`, and makes two empty topics for each MB. Returns the names of those."""
    megabytes = bench.size(usual_megabytes, "MB, and twice as many topics")
    inputs.write("lines", inputs.documents(bench.random), megabytes)
    names = make_topics(bench, 2 * megabytes)
    bench.run("hutong apply topics.toml && hutong topic create orders --partitions 6 && hutong produce orders lines && rm lines")
    return names


def backups(bench: Bench) -> None:
    bench.env["BUCKET"] = Path("bucket").resolve().as_uri()
    Path("bucket").mkdir()
    node = bench.serve("data", "--bucket $BUCKET")
    fill(bench, 50)
    bench.row("hutong backup data copy", "cp -r copy other && sync -f other")
    bench.run("rm -rf copy other")
    bench.row("hutong cluster backup backup", "cp -r backup other && sync -f other")
    bench.row("hutong cluster backup backup", note="with nothing new")
    bench.row("hutong cluster verify backup", "cksum $(find backup/000001 -type f)")
    bench.run("rm -rf other")
    bench.row("hutong cluster restore backup restored", "cp -r restored other && sync -f other")
    bench.run("rm -rf other restored")
    bench.row("hutong cluster backup $BUCKET")
    bench.row("hutong bucket status $BUCKET")
    bench.stop(node)
    bench.row("hutong journal inspect data")
    bench.row("hutong journal verify data", "cksum $(find data -type f)")
    bench.call("hutong serve", lambda: bench.serve("data", "--bucket $BUCKET"), note="until it is ready")
    bench.stop(bench.nodes[0])
    bench.run("rm -r data")
    bench.row("hutong cluster restore $BUCKET restored")
    bench.run("rm -rf restored bucket")
    bench.serve("new")
    bench.row("hutong topic restore backup --list")
    bench.row("hutong topic restore backup orders")


def mirror(bench: Bench) -> None:
    source = bench.serve("source")
    client = Client(bench)
    for name in fill(bench, 50):
        client.commit(name, [name], PARTITIONS)
    client.commit("readers", ["orders"], 6)
    target = bench.serve("target")
    bench.env.update(SOURCE=source.address, HUTONG_BOOTSTRAP=target.address)
    bench.row("hutong mirror check --from $SOURCE")

    def ends(address: str) -> object:
        said = bench.run(f"hutong topic describe orders --json --bootstrap {address} || echo []")
        return [partition["latest"] for topic in json.loads(said) for partition in topic["partitions"]]

    def copy() -> None:
        bench.start("exec hutong mirror run --from $SOURCE", "mirror.log")
        bench.until("the records are copied", lambda: ends(target.address) == wanted)

    wanted = ends(source.address)
    pipe = f"{KCAT_READS.replace('$HUTONG_BOOTSTRAP', '$SOURCE')} -t orders | {KCAT_WRITES}"
    bench.call("hutong mirror run --from $SOURCE", copy, pipe, "until the records are copied")
    bench.row("hutong mirror status --from $SOURCE")
    bench.row("hutong mirror move-group --from $SOURCE readers")
    bench.row("hutong mirror promote --from $SOURCE --all")


def cluster(bench: Bench) -> None:
    addresses = {number: free_address() for number in range(1, 6)}

    def peers(count: int) -> str:
        return ",".join(f"{number}@{addresses[number]}" for number in range(1, count + 1))

    def serve(number: int, options: str) -> None:
        bench.serve(f"data-{number}", f"--node-id {number} --cluster-id bench {options}", addresses[number], is_awaited=False)

    for number in 1, 2, 3:
        serve(number, f"--peers {peers(3)} --groups 4")
    bench.until("the cluster serves", lambda: all(" ready: " in Path(f"data-{number}.log").read_text() for number in (1, 2, 3)))
    fill(bench, 10)
    bench.env.update(SECOND=addresses[2], FOURTH=addresses[4], PEERS=peers(5))
    bench.row("hutong cluster status")
    bench.route("GET page/api/nodes", disks=1)
    bench.row("hutong journal verify --node $HUTONG_BOOTSTRAP --against $SECOND")
    bench.row("hutong cluster upgrade", note="with nothing to change")
    bench.run("hutong cluster transfer 1 1")
    bench.row("hutong cluster transfer 1 2")
    bench.row("hutong cluster drain 2")
    bench.row("hutong cluster drain 2 --undo")
    bench.row("hutong cluster add-groups 1")
    bench.row("hutong topic move orders -p 0,1 --to-group 4")
    serve(4, f"--peers {peers(4)} --join")
    bench.row("hutong cluster add 4@$FOURTH")
    serve(5, f"--peers {peers(5)} --join")
    bench.row("hutong cluster grow $PEERS")
    bench.row("hutong cluster balance")
    bench.row("hutong cluster remove 5")
    for node in reversed(bench.nodes.copy()):
        node.process.kill()
        bench.stop(node)
    bench.row("hutong cluster recover data-1 --give-up-other-nodes --give-up-lost-records")


def local(bench: Bench) -> None:
    bench.env["HOSTS"] = ",".join(f"{name}.example.org" for name in inputs.names(bench.random, bench.size(10, "hosts in a certificate")))
    key = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench"
    bench.row("hutong cert create-ca tls", f"{key} -keyout ca.key -out ca.crt")
    signed = f"{key} -CA ca.crt -CAkey ca.key -keyout other.key -out other.crt"
    bench.row("hutong cert create-node tls --name node --host $HOSTS", f"{signed} -addext subjectAltName=DNS:${{HOSTS//,/,DNS:}}")
    bench.row("hutong cert create-client tls ann", signed)
    bench.row("hutong cert show tls/node.crt", "openssl x509 -in tls/node.crt -text")
    bench.row("hutong completions bash")
    bench.row("hutong man pages")
    # The exit code says whether the doctor likes the machine.
    bench.row("hutong doctor . || (($? == 1))")
    bench.call("hutong serve", lambda: bench.serve("data"), note="until it is ready, on an empty directory")
