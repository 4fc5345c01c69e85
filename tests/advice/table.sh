# shellcheck shell=bash
# Compares covered.txt with the messages and the tests.

# The commands that the sources name in quotes, each with its subcommand. Comments and assertions don't count.
advised_commands() {
    find "$root/src" \( -name '*.rs' -o -name '*.js' \) -exec cat {} + | grep -vE '^\s*(//|/?\*+ |assert)' |
        sed -z 's/\\\n *//g' | grep -oE "['\`]hutong( [a-z][a-z-]*)+" |
        awk '{ print $2 ($3 ? " " $3 : "") ($3 == "config" && $4 ? " " $4 : "") }' | sort -u
}

part_table() {
    local test
    grep -vE '^(#|$)' "$root/tests/advice/covered.txt" | sed 's/ *| */|/g' >rows
    advised_commands >advised
    cut -d '|' -f 1 rows | sort -u | diff advised - >said ||
        fail "covered.txt lacks the commands behind <, and no message names those behind >"
    while IFS='|' read -r _ _ test; do
        case $test in
            read-only) ;;
            *.rs\ *) grep -q "^fn ${test#* }()" "$root/tests/process/${test% *}" ;;
            *) declare -F "part_$test" ;;
        esac || fail "covered.txt names the test '$test', which doesn't exist"
    done <rows
}
