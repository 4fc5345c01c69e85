# The rules behind .ci/steps.mk and release.mk. Make runs in the folder of the results, where a step that has passed is a
# file of its name. $(call step,NAME,STEPS BEFORE IT,COMMAND) adds a step. Put long steps first.
.PHONY: list
list: ; @printf '%s\n' $(steps)

step = $(eval $(rule))
define rule
steps += $1
$1: | $2 ; @'$(ROOT)/tests/steps/timed' $1 '$(strip $3)'
endef
