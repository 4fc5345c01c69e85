# The parts of tests/release. A part's name begins with that of its step. Long parts come first in their step.
include $(ROOT)/tests/steps/rules.mk

# The parts use copies of the programs, because the static build and that on glommio replace those in target/.
export HUTONG_BIN := $(PROGRAMS)/hutong
tools := hutong-load hutong-hist
keep := install -D --target-directory
test := cargo test --workspace
process := $(test) --test process --

# $(call part,NAME,BUILDS,COMMAND) adds a part with a network of its own. A part that downloads something, or that makes
# its own network, is added with `step`.
part = $(call step,$1,build-program $2,tests/steps/isolated $3)
script = $(call part,$1,build-downloads,$2)
# $(call each,NAME,COMMAND,CLIENTS) adds a part for each client.
each = $(foreach client,$3,$(call script,$1-$(client),$2 --only $(client)))

# --- build. Each of these parts has the machine to itself.
$(call step,build-downloads,,tests/steps/downloads)
$(call step,build-program,,cargo build --locked --release --workspace && \
    $(keep) "$(PROGRAMS)" $(addprefix target/release/,hutong $(tools) hutong-instructions))
# The packages have the same code, linked statically. The other parts need the dynamic program, to set its clock.
$(call step,build-static,build-program,HUTONG_BIN= HUTONG_PROFILE=release packaging/build tar && \
    $(keep) "$(PROGRAMS)/static" $(addprefix target/release/,hutong $(tools)))
# The simulator of the tests is optimized, and has overflow checks.
$(call step,build-tests,,$(test) --no-run && $(keep) "$(PROGRAMS)" target/debug/hutong-sim)
# Its features make Cargo build the broker again, which needn't be fast for a short run. The last command brings the
# default build back into target/debug.
unoptimized := $(foreach crate,protocol core node,--config profile.dev.package.hutong-$(crate).opt-level=0)
$(call step,build-glommio,build-tests,cargo build -p hutong --features glommio $(unoptimized) && \
    $(keep) "$(PROGRAMS)/glommio" target/debug/hutong && $(test) --no-run)
$(call step,build-previous,,tests/upgrade --build)

# --- seeds
$(call step,seeds-fixed,build-tests,HUTONG_SIM="$(PROGRAMS)/hutong-sim" tests/seeds --fixed)
$(call step,seeds-planted,build-tests,tests/seeds --planted)

# --- clients
$(call each,clients-deliveries,tests/interop/deliveries,java confluent-kafka franz-go)
$(call script,clients-reassignments,tests/interop/reassignments)
$(call script,clients-plan,tests/interop/run)
$(call script,clients-kafka-tools,tests/interop/kafka-tools)
$(call script,clients-http,tests/http/agreement)
$(call script,clients-schemas,tests/interop/schemas)
$(call script,clients-moves,tests/interop/moves)
$(call each,clients-transactions,tests/interop/transactions --nodes 3,java confluent-kafka franz-go kafkajs aiokafka \
    platformatic)
$(call each,clients-queues,tests/interop/queues --nodes 3,java confluent-kafka franz-go)
$(call each,clients-undelete,tests/interop/undelete --nodes 3,java confluent-kafka franz-go)
# Each client logs in with one mechanism. Half of them reach three nodes through one port.
login = $(call script,clients-login-$1,tests/interop/security $3 --only $1 --mechanism $2)
$(call login,java,OAUTHBEARER,--one-port)
$(call login,confluent-kafka,SCRAM-SHA-256,--one-port)
$(call login,franz-go,certificate,--one-port)
$(call login,kafkajs,PLAIN,--one-port)
$(call login,kcat,certificate)
$(call login,kafka-python,SCRAM-SHA-512)
$(call login,aiokafka,PLAIN)
$(call login,platformatic,SCRAM-SHA-512)

# --- ecosystem
$(call script,ecosystem-mirror,tests/interop/mirror --only kafka-4.4)
$(call each,ecosystem,tests/interop/ecosystem --nodes 3,flink connect streams mirror-maker debezium spring micronaut)

# --- faults
$(call script,faults-soak,tests/soak)
$(call part,faults-settling-lone,build-tests,HUTONG_SETTLE_KILLS=30 $(process) settled::kills)
$(call part,faults-settling-three,build-tests,HUTONG_SETTLE_KILLS=60 $(process) --ignored settled::kills)
$(call part,faults-chaos-records,build-tests,HUTONG_CHAOS_SECONDS=120 $(process) whatever_happens_to_one_node)
$(call part,faults-chaos-transactions,build-tests,tests/transactions_under_faults 120)
$(call part,faults-chaos-queue,build-tests,tests/transactions_under_faults --queue 120)
$(call part,faults-chaos-ordered,build-tests,tests/transactions_under_faults --ordered 120)
$(call part,faults-memory,build-tests,$(process) --ignored memory_limit::)
$(call script,faults-http,tests/http/failover)
$(call part,faults-registry,build-tests,HUTONG_REGISTRY_KILLS=20 $(process) schemas::faults::three)
$(call script,faults-bucket,tests/bucket/trouble)

# --- upgrade
$(foreach case,rolling level-5 held-up,$(call part,upgrade-$(case),build-downloads build-previous,tests/upgrade $(case)))
$(foreach shape,lone bucket copy,$(call script,upgrade-1b980ab-$(shape),tests/released/open 1b980ab $(shape)))
$(foreach release,2de45db 7c5deea ad09c57 b5bd39d,$(call script,upgrade-$(release),tests/released/open $(release)))
$(call part,upgrade-ff60e78,build-tests,$(process) --include-ignored released:: settled::upgraded::)

# --- packages
static := HUTONG_BIN="$(PROGRAMS)/static/hutong"
$(call step,packages-chart,build-static,$(static) tests/kubernetes/run life)
$(call step,packages-installed,build-static,$(static) tests/packages deb rpm tar image static tools)
$(call step,packages-readme,build-program,tests/first_command)
# Its findings depend on the day's database, so tests/release only prints them.
$(call step,packages-audit,,.ci/audit || echo "cargo audit has ended with an error.")

# --- runtimes
$(call part,runtimes-epoll,build-tests,HUTONG_IO=epoll $(process))
$(call part,runtimes-glommio,build-glommio,HUTONG_BIN="$(PROGRAMS)/glommio/hutong" $(process) \
    whatever_happens_to_one_node settled::kills)

# --- costs
$(call step,costs-instructions,build-program,"$(PROGRAMS)/hutong-instructions")
