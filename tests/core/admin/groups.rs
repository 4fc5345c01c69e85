//! The settings of single consumer groups, and the list of all that has settings.

use hutong_testkit::requests::subscribe;

use super::*;

const SESSION: &str = "consumer.session.timeout.ms";
const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";

fn session(broker: &mut Node, group: &str) -> Vec<(i8, String)> {
    synonyms(&describe(broker, Group(group)), SESSION)
}

/// The resources of these kinds, each as `kind:name`.
fn list(broker: &mut Node, version: i16, kinds: &[i8]) -> Result<Vec<String>, ErrorCode> {
    let request = ListConfigResourcesRequest::default().with_resource_types(kinds.to_vec());
    let listed = broker.call(version, &request);
    let resources = listed.config_resources.iter();
    match ErrorCode(listed.error_code) {
        ErrorCode::NONE => {
            Ok(resources.map(|it| format!("{}:{}", it.resource_type, it.resource_name)).collect())
        }
        code => Err(code),
    }
}

#[test]
fn a_group_is_told_its_own_settings_above_those_of_all_groups() {
    let broker = &mut Node::plain();
    let told = |pairs: &[(i8, &str)]| Vec::from_iter(pairs.iter().map(|it| (it.0, it.1.into())));
    assert_eq!(session(broker, "g"), told(&[(5, "45000")]));
    assert_eq!(change(broker, Broker(""), SET, &format!("group.{SESSION}"), "30000").code(), 0);
    assert_eq!(change(broker, Group("g"), SET, SESSION, "50000"), ErrorCode::NONE);
    assert_eq!(session(broker, "g"), told(&[(8, "50000"), (3, "30000"), (5, "45000")]));
    assert_eq!(session(broker, "other"), told(&[(3, "30000"), (5, "45000")]));

    assert_eq!(change(broker, Group("g"), SET, SESSION, "10"), ErrorCode::INVALID_CONFIG);
    assert_eq!(change(broker, Group("g"), SET, "what", "10"), ErrorCode::INVALID_CONFIG);
    assert_eq!(change(broker, Group("g"), DELETE, "what", ""), ErrorCode::NONE);
    assert_eq!(describe(broker, Group("")).error_code, ErrorCode::INVALID_REQUEST.code());
    let checked = set(Group("g"), SESSION, "60000").with_validate_only(true);
    assert_eq!(broker.call(1, &checked).responses[0].error_code, 0);
    assert_eq!(session(broker, "g")[0].1, "50000");

    // AlterConfigs resets what it doesn't name. A setting without effect is shown once it is set.
    let interval = "consumer.assignment.interval.ms";
    assert_eq!(broker.call(2, &replace(Group("g"), interval, "0")).responses[0].error_code, 0);
    assert_eq!(session(broker, "g")[0].1, "30000");
    assert_eq!(synonyms(&describe(broker, Group("g")), interval)[0], (8, "0".to_owned()));
    assert!(describe(broker, Group("other")).configs.iter().all(|it| it.name.as_str() != interval));
}

#[test]
fn members_are_told_the_interval_of_their_group_after_a_kill_and_after_a_stop() {
    let broker = &mut Node::plain().with_topic("t");
    assert_eq!(change(broker, Group("quick"), SET, HEARTBEAT, "700"), ErrorCode::NONE);
    for round in 0..3 {
        for (group, interval) in [("quick", 700), ("usual", 5000)] {
            let mut request = subscribe(group, &format!("member-{round}"), &["t"]);
            request.member_epoch = broker.call(1, &request).member_epoch;
            // The answer to a join may ask for an early heartbeat.
            let beaten = broker.call(1, &request);
            assert_eq!((beaten.error_code, beaten.heartbeat_interval_ms), (0, interval));
        }
        if round == 1 {
            broker.stop();
        }
        broker.restart();
    }
}

#[test]
fn what_has_settings_is_listed_by_kind() {
    let broker = &mut Node::plain().with_topic("t");
    assert_eq!(change(broker, Group("g"), SET, SESSION, "50000"), ErrorCode::NONE);
    assert_eq!(list(broker, 1, &[]).unwrap(), ["32:g", "4:0", "2:t"]);
    assert_eq!(list(broker, 1, &[2, 2, 8, 16]).unwrap(), ["2:t"]);
    assert_eq!(list(broker, 1, &[2, 3]), Err(ErrorCode::UNSUPPORTED_VERSION));
    assert_eq!(list(broker, 0, &[]), Ok(Vec::new()));
    assert_eq!(change(broker, Group("g"), DELETE, SESSION, ""), ErrorCode::NONE);
    assert_eq!(list(broker, 1, &[32]), Ok(Vec::new()));
}
