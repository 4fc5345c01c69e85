//! KIP-345 in KIP-848 groups: a static member that is away for a while keeps its partitions.

use super::script::scripts;

scripts! {
    nodes = 1;

    a_static_member_that_is_away_keeps_its_partitions: "
        > topic a 4
        > join one a static=i
        one: epoch 1, a:0-3
        > join two a static=j
        two: epoch 2, nothing
        > settle one two
        one: epoch 2, a:0-1
        two: epoch 2, a:2-3
        > away one
        one: epoch -2
        > settle two
        two: epoch 2, a:2-3
        > join three a static=i
        three: epoch 2, a:0-1
        > settle three two
        three: epoch 2, a:0-1
        two: epoch 2, a:2-3
        > beat one
        one: FENCED_INSTANCE_ID
    ";

    a_static_member_that_stays_away_is_removed: "
        > topic a 4
        > join one a static=i
        one: epoch 1, a:0-3
        > join two a static=j
        two: epoch 2, nothing
        > settle one two
        one: epoch 2, a:0-1
        two: epoch 2, a:2-3
        > away one
        one: epoch -2
        > wait 30
        > settle two
        two: epoch 2, a:2-3
        > wait 30
        > settle two
        two: epoch 3, a:0-3
    ";

    a_name_that_is_in_use_is_refused: "
        > topic a 1
        > join one a static=i
        one: epoch 1, a:0
        > join two a static=i
        two: UNRELEASED_INSTANCE_ID
        > leave one
        one: epoch -1
        > join two a static=i
        two: epoch 3, a:0
    ";

    members_that_return_with_another_assignor_get_its_assignment: "
        > topic a 1
        > topic b 1
        > join one a,b static=i assignor=uniform
        one: epoch 1, a:0 b:0
        > join two a,b static=j assignor=uniform
        two: epoch 2, nothing
        > settle one two
        one: epoch 2, a:0
        two: epoch 2, b:0
        > away one
        one: epoch -2
        > join one a,b static=i assignor=range
        one: epoch 2, a:0
        > away two
        two: epoch -2
        > join two a,b static=j assignor=range
        two: epoch 3, nothing
        > settle one two
        one: epoch 3, a:0 b:0
        two: epoch 3, nothing
        > reboot
        > away one
        one: epoch -2
        > join one a,b static=i
        one: epoch 3, a:0 b:0
        > away two
        two: epoch -2
        > join two a,b static=j
        two: epoch 4, nothing
        > settle one two
        one: epoch 4, a:0
        two: epoch 4, b:0
    ";
}
