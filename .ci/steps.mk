# The steps of .ci/run: one main path of each feature. tests/release checks more before a release.
include $(ROOT)/tests/steps/rules.mk

# The scripts test the program that the tests have built. It has overflow checks.
export HUTONG_BIN := $(ROOT)/target/debug/hutong

$(call step,format,,cargo fmt --all --check && .ci/features)
$(call step,lint,,.ci/lint)
$(call step,chart,,tests/kubernetes/render)
# These four take Cargo's lock on the same folder, one after the other.
$(call step,clippy,format,cargo clippy --workspace --all-targets --test kernel_notes --features hutong-fuzz/libfuzzer \
    -- -D warnings)
$(call step,clippy-glommio,clippy,cargo clippy -p hutong -p hutong-node --features glommio --lib --tests -- -D warnings)
$(call step,rustdoc,clippy-glommio,RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps)
$(call step,build,rustdoc lint,cargo test --workspace --no-run)
$(call step,tests,build,cargo test --workspace)

$(call step,browser,build,tests/browser/run)
$(call step,mirror,build,tests/interop/mirror --only kafka-4.4)
$(call step,released-1b980ab,build,tests/released/open 1b980ab lone)
$(call step,released-2de45db,build,tests/released/open 2de45db lone logins)
$(call step,released-7c5deea,build,tests/released/open 7c5deea lone three)
$(call step,released-b5bd39d,build,tests/released/open b5bd39d three)
$(call step,packages,build,tests/packages)
$(call step,ecosystem,build,tests/interop/ecosystem --only connect --only streams --only mirror-maker)
$(call step,transactions,build,tests/interop/transactions --only confluent-kafka --only franz-go)
$(call step,clients,build,tests/interop/run --only kcat --only confluent-kafka --only java --only franz-go)
$(call step,queues,build,tests/interop/queues --only java)
$(call step,schemas,build,tests/interop/schemas --only confluent-kafka)
$(call step,security,build,tests/interop/security --only confluent-kafka --mechanism SCRAM-SHA-512)
$(call step,bucket,build,tests/bucket/run garage)
$(call step,alerts,build,tests/alerts)
$(call step,kill-and-compare,build,tests/kill_and_compare.sh)
$(call step,advice,build,tests/advice/run table)
