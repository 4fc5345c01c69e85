//! The requests that turn ACLs on, and create many of them.

use hutong_protocol::security::acl::{Operation, Pattern, Permission, ResourceKind};
use hutong_protocol::security::names::ANONYMOUS;

use super::frames::{TOPIC, frame, header, put_string};

/// The user that sends them. It must be a super user.
pub const ADMIN: &str = "admin";

const PER_REQUEST: usize = 5000;

/// The requests for this many ACLs. One of them lets anonymous clients write to `TOPIC`. Half of
/// the others are for those clients, too.
pub fn requests(count: usize) -> impl Iterator<Item = Vec<u8>> {
    let starts = (0..count).step_by(PER_REQUEST);
    let creations = starts.map(move |from| create(from..count.min(from + PER_REQUEST)));
    (count > 0).then(turn_on).into_iter().chain(creations)
}

/// AlterConfigs version 0.
fn turn_on() -> Vec<u8> {
    const BROKER: u8 = 4;
    let mut body = header(33, 0);
    body.extend(1i32.to_be_bytes());
    body.push(BROKER);
    put_string(&mut body, "");
    body.extend(1i32.to_be_bytes());
    put_string(&mut body, "hutong.authorizer");
    put_string(&mut body, "true");
    body.push(0);
    frame(&body)
}

/// CreateAcls version 1.
fn create(numbers: std::ops::Range<usize>) -> Vec<u8> {
    let mut body = header(30, 1);
    body.extend((numbers.len() as i32).to_be_bytes());
    for number in numbers {
        let name = format!("{TOPIC}-{number}");
        let other = format!("User:{}", number % 2000);
        body.push(ResourceKind::Topic as u8);
        put_string(&mut body, if number == 0 { TOPIC } else { &name });
        body.push(if number % 3 == 0 { Pattern::Prefixed } else { Pattern::Literal } as u8);
        put_string(&mut body, if number % 2 == 0 { ANONYMOUS } else { &other });
        put_string(&mut body, "*");
        body.extend([Operation::Write as u8, Permission::Allow as u8]);
    }
    frame(&body)
}
