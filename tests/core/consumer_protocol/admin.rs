//! What admin requests tell about consumer groups of both protocols.

use super::script::scripts;

scripts! {
    nodes = 1;

    groups_are_listed_described_and_deleted_by_their_protocol: "
        > topic a 2
        > describe
        describe: GROUP_ID_NOT_FOUND
        > describe-classic
        describe-classic: GROUP_ID_NOT_FOUND Group g not found., ok Dead, 0 members
        > list
        list: nothing
        > join one a
        one: epoch 1, a:0-1
        > list
        list: g Stable consumer consumer
        > list consumer
        list: g Stable consumer consumer
        > list classic
        list: nothing
        > describe
        describe: Stable epoch 1 assignment 1 uniform
        - one consumer epoch 1: a:0-1, to have a:0-1
        > describe-classic
        describe-classic: GROUP_ID_NOT_FOUND Group g is not a classic group., ok Dead, 0 members
        > delete
        delete: NON_EMPTY_GROUP
        > leave one
        one: epoch -1
        > list consumer
        list: g Empty consumer consumer
        > delete
        delete: ok
        > list
        list: nothing
        > describe
        describe: GROUP_ID_NOT_FOUND
    ";

    a_group_without_members_belongs_to_whoever_joins_next: "
        > topic a 2
        > join one a
        one: epoch 1, a:0-1
        > leave one
        one: epoch -1
        > old-join two a
        two: generation 1
        two: a:0-1
        > list
        list: g Stable classic consumer
        > describe
        describe: GROUP_ID_NOT_FOUND
        > old-leave two
        two: left ok
        > list
        list: g Empty classic consumer
        > join three a
        three: epoch 1, a:0-1
        > list
        list: g Stable consumer consumer
    ";

    a_group_that_changes_hands_again_and_again_begins_anew_each_time: "
        > topic a 2
        > join one a
        one: epoch 1, a:0-1
        > leave one
        one: epoch -1
        > old-join two a
        two: generation 1
        two: a:0-1
        > old-leave two
        two: left ok
        > join one a
        one: epoch 1, a:0-1
        > leave one
        one: epoch -1
        > delete
        delete: ok
        > old-join two a
        two: UNKNOWN_MEMBER_ID
        > old-leave two
        two: left UNKNOWN_MEMBER_ID
        > delete
        delete: GROUP_ID_NOT_FOUND
        > beat one
        one: GROUP_ID_NOT_FOUND
        > join one a
        one: epoch 1, a:0-1
        > describe
        describe: Stable epoch 1 assignment 1 uniform
        - one consumer epoch 1: a:0-1, to have a:0-1
    ";

    members_of_a_deleted_group_are_strangers: "
        > topic a 1
        > join one a
        one: epoch 1, a:0
        > leave one
        one: epoch -1
        > delete
        delete: ok
        > beat one
        one: GROUP_ID_NOT_FOUND
        > commit one 7
        one: commit GROUP_ID_NOT_FOUND
        > join one a
        one: epoch 1, a:0
    ";

    a_new_default_assignor_is_applied_to_groups_that_ask_for_none: "
        > topic a 1
        > topic b 1
        > join one a,b
        one: epoch 1, a:0 b:0
        > join two a,b
        two: epoch 2, nothing
        > settle one two
        one: epoch 2, a:0
        two: epoch 2, b:0
        > set group.consumer.assignors=range,uniform
        > settle one two
        one: epoch 3, a:0 b:0
        two: epoch 3, nothing
    ";

    a_description_shows_partitions_until_their_member_has_released_them: "
        > topic a 2
        > join one a
        one: epoch 1, a:0-1
        > join two a
        two: epoch 2, nothing
        > beat one
        one: epoch 1, a:0
        > describe
        describe: Reconciling epoch 2 assignment 2 uniform
        - one consumer epoch 1: a:0-1, to have a:0
        - two consumer epoch 2: nothing, to have a:1
        > beat one
        one: epoch 2
        > describe
        describe: Reconciling epoch 2 assignment 2 uniform
        - one consumer epoch 2: a:0, to have a:0
        - two consumer epoch 2: nothing, to have a:1
    ";
}
