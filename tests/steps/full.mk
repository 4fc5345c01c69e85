# The steps of tests/full. Split a step that takes more than 15 minutes on 2 CPUs.
include $(ROOT)/tests/steps/rules.mk

# The programs lie beside the results, where no build of other sources replaces them.
export HUTONG_BIN := $(CURDIR)/hutong
sim := "$(CURDIR)/hutong-sim"
test := cargo test --workspace
process := $(test) --test process --
both := build-program build-tests

# --- A step named build-… has the machine to itself. The broker of all steps is the static program of the packages.
# Outside a folder named dist, the program that counts instructions would build itself again.
$(call step,build-core,,cargo build --profile dist --workspace --bin hutong-instructions && \
    install -D --target-directory "$(CURDIR)/dist" target/dist/hutong-instructions)
$(call step,build-program,build-core,HUTONG_BIN= packaging/build tar && cp target/dist/hutong "$(HUTONG_BIN)")
$(call step,build-tests,,$(test) --no-run && cp target/debug/hutong-load target/debug/hutong-hist "$(CURDIR)")
$(call step,build-simulator,,cargo build --profile sim -p hutong-sim && cp target/sim/hutong-sim $(sim))
$(call step,build-$(BEFORE),,tests/upgrade --build $(BEFORE))
$(call step,build-first-command,,tests/first_command)
$(call step,build-oldest-rust,,tests/oldest_rust)
$(call step,build-packages-arm64,,tests/packages arm64)
$(call step,build-benches,build-tests,$(test) --bench "*")
# Its features make Cargo build the core and the node again, which needn't be fast for that.
glommio := -p hutong-meet --features glommio $(foreach it,core node,--config profile.dev.package.hutong-$(it).opt-level=0)
$(call step,build-glommio,,cargo clippy $(glommio) --all-targets -- -D warnings && cargo test $(glommio))
# The broker on glommio is built in a folder of its own, so that it doesn't replace the program of the other steps.
test-glommio := cargo test -p hutong -p hutong-node --features glommio --target-dir target/glommio
$(call step,build-glommio-broker,,$(test-glommio) --lib --test process --no-run)

$(call step,instructions,build-core,"$(CURDIR)/dist/hutong-instructions")
$(call step,audit,,.ci/audit)

# --- Packages, releases and real clients.
script = $(call step,$1,build-program,$2)
# $(call each,NAME,COMMAND,CLIENTS) adds a step for each client.
each = $(foreach client,$3,$(call script,$1-$(client),$2 --only $(client)))

$(call script,packages,tests/packages deb rpm tar image static)
$(call script,packages-examples,tests/packages settings mirror compose testcontainers)
$(foreach part,page secrets life bucket,$(call step,kubernetes-$(part),$(both),tests/kubernetes/run $(part)))
$(call step,packages-tools,$(both),tests/packages tools)
$(foreach store,garage seaweedfs azurite,$(call script,bucket-$(store),tests/bucket/run $(store)))
$(call script,bucket-trouble,tests/bucket/trouble)
$(call script,advice,tests/advice/run)
$(call step,growing,$(both),tests/growing)
$(call script,browser,tests/browser/run)
$(call script,released,tests/released/open)
$(foreach shape,bucket copy,$(call script,released-$(shape),tests/released/open 1b980ab $(shape)))
$(call step,upgrade-$(BEFORE),$(both) build-$(BEFORE),tests/upgrade $(BEFORE))
$(call script,clients,tests/interop/run)
clients := kcat confluent-kafka kafka-python aiokafka java franz-go platformatic kafkajs
$(call each,security,tests/interop/security,$(clients))
$(call each,one-port,tests/interop/security --one-port,$(clients))
$(call script,kafka-tools,tests/interop/kafka-tools)
$(call script,reassignments,tests/interop/reassignments)
$(call script,moves,tests/interop/moves)
$(call script,console,tests/interop/console)
$(call script,compacted,tests/interop/compacted)
$(call script,compacted-mirrored,tests/interop/compacted --mirrored)
$(call each,mirror,tests/interop/mirror --nodes 3,kafka-4.4 kafka-3.9)
$(call each,mirror,tests/interop/mirror,flink)
$(call each,ecosystem,tests/interop/ecosystem --nodes 3,connect streams mirror-maker flink spring micronaut \
    debezium)
$(call each,transactions,tests/interop/transactions --nodes 3,java java-3 confluent-kafka confluent-kafka-1.8 franz-go \
    kafkajs aiokafka platformatic kafka-transactions streams connect)
$(call script,queues-1,tests/interop/queues)
$(call script,queues-3,tests/interop/queues --nodes 3)
$(call script,web-worker,tests/web_worker/run)
$(call script,kills,tests/interop/kills)
$(call script,kill-and-compare,tests/kill_and_compare.sh)

# --- Rust's tests that take long. Each ignored test belongs to one of these steps, unless it is a measurement.
$(call step,long-core,build-tests,$(test) --lib --test core -- --ignored --skip measure_)
$(call step,long-simulator,build-tests,$(test) --test sim -- --ignored)
$(call step,long-process,$(both),$(process) --ignored --skip measure_ --skip group_members::process \
    --skip whatever_happens --skip settled:: --skip restart_time::)
$(call step,settled,$(both),$(process) --include-ignored settled:: --skip settled::kills)
$(foreach half,a b,$(call step,settled-kills-1$(half),$(both),HUTONG_SETTLE_KILLS=50 $(process) settled::kills))
$(call step,settled-kills-3,$(both),HUTONG_SETTLE_KILLS=100 $(process) --ignored settled::kills)
$(call step,chaos-records,$(both),HUTONG_CHAOS_SECONDS=300 $(process) whatever_happens)
$(call step,chaos-transactions,$(both),tests/transactions_under_faults)
$(call step,chaos-queue,$(both),tests/transactions_under_faults --queue)
$(call step,chaos-ordered-queue,$(both),tests/transactions_under_faults --ordered)
$(call step,soak,$(both),tests/soak)
$(call step,leak-judge,,python3 tests/soak.d/test_growth.py)
$(call step,epoll,$(both),HUTONG_IO=epoll $(test) --lib --test process)
# A test that can't apply to glommio is ignored with its reason, which the step's log shows.
on-glommio := HUTONG_DEFAULT_BIN="$(HUTONG_BIN)" HUTONG_BIN= $(test-glommio)
$(call step,glommio,build-program build-glommio-broker,$(on-glommio) --lib --test process)
$(call step,glommio-kills,build-glommio-broker,HUTONG_CHAOS_SECONDS=300 HUTONG_SETTLE_KILLS=50 $(on-glommio) \
    --test process -- --include-ignored whatever_happens_to_one_node kills_of_one_node_of_three)

# --- $(call seeds,NAME,HUNDREDS,OPTIONS,[BASE]) adds a step for each hundred seeds.
hundred = $(shell first=$$(($(FIRST_SEED) + $(or $2,0) + 100 * ($1 - 1))); echo $$first..$$((first + 100)))
seeds = $(foreach n,$(shell seq $2),\
    $(call step,seeds-$1-$n,build-simulator,tests/steps/seeds $(sim) --keep-going $3 --seeds $(call hundred,$n,$4)))

$(call seeds,1-node,3,--nodes 1)
$(call seeds,3-nodes,10,--nodes 3)
$(call seeds,5-nodes,2,--nodes 5)
# Odd seeds above a million have users, ACLs and quotas.
$(call seeds,secured-1-node,1,--nodes 1,1000000)
$(call seeds,secured-3-nodes,4,--nodes 3,1000000)
$(call seeds,transactions,5,--transactions)
$(call seeds,queues,5,--queues)
$(call seeds,queues-transactions,2,--queues --transactions)
$(call seeds,racks,3,--racks)
$(call seeds,racks-6-nodes,1,--racks --nodes 6)
$(call seeds,racks-transactions,1,--racks --transactions)
$(call seeds,small-steps,2,--small-steps)
$(call seeds,small-steps-transactions,1,--small-steps --transactions)
$(call seeds,bucket,3,--bucket)
$(call seeds,bucket-queues,2,--bucket --queues)
$(call seeds,bucket-transactions,2,--bucket --transactions)
$(call seeds,mirror,3,--mirror)
$(call seeds,mirror-queues,1,--mirror --queues)
$(call seeds,moves,4,--moves)
$(call seeds,moves-1-node,2,--moves --nodes 1)
$(foreach load,transactions queues mirror bucket racks,$(call seeds,moves-$(load),2,--moves --$(load)))
# Each kind of lasting fault alone, and then all together.
$(foreach kind,links clocks sectors writes,$(call seeds,lasting-$(kind),2,--lasting $(kind)))
lasting := --lasting links,clocks,sectors,writes
$(call seeds,lasting-1-node,2,--nodes 1 $(lasting))
$(call seeds,lasting-3-nodes,3,$(lasting))
$(call seeds,lasting-moves,4,--moves $(lasting))
$(call seeds,lasting-secured,1,$(lasting),1000000)
$(call seeds,lasting-5-nodes,1,--nodes 5 --lasting links)
$(call seeds,lasting-removals,2,--nodes 4 --lasting removals)

# --- Bounds on time, and the broker's real timeouts. A step named quiet-… has the machine to itself.
$(call step,quiet-bystanders,$(both),$(process) amplifiers:: bad_batches:: bad_bytes:: crowds:: beside_a_hog::)
$(call step,quiet-restarts,$(both),$(process) --include-ignored restart_time:: stops_and_refusals:: membership:: \
    retention:: measure_one_port)
$(call script,quiet-zones,tests/interop/zones)
$(call script,quiet-pauses,tests/interop/pauses)
$(call script,quiet-mirror-costs,tests/interop/mirror --only mirror-costs)
$(call script,quiet-alerts,tests/alerts)
# The one step of more than 15 minutes. A leak only shows once retention, backups and the bucket have levelled off.
$(call step,quiet-leaks,$(both) leak-judge,tests/soak --leaks)
