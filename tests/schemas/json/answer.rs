//! Gives Hutong's verdicts to `oracle.py`. Each line of the input has two schemas and some values.

use std::error::Error;
use std::io;

use hutong_schema::Policy;
use hutong_schema::json::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

#[derive(Deserialize)]
struct Case {
    schemas: [Box<RawValue>; 2],
    values: Vec<Box<RawValue>>,
}

fn main() -> Result<(), Box<dyn Error>> {
    for line in io::stdin().lines() {
        let Case { schemas: [left, right], values } = serde_json::from_str(&line?)?;
        let left = JsonSchema::parse(left.get(), &[])?;
        let right = JsonSchema::parse(right.get(), &[])?;
        let verdicts = [(&left, &right), (&right, &left)].map(|(schema, other)| {
            let rules = |is_lenient| {
                let differences = schema.can_read(other, Policy { is_lenient });
                Vec::from_iter(differences.iter().map(|difference| difference.rule))
            };
            let check = |value: &RawValue| schema.check(value.get().as_bytes()).err();
            let mismatches = values.iter().map(|value| check(value).map(|bad| bad.to_string()));
            let mismatches = Vec::from_iter(mismatches);
            json!({"strict": rules(false), "lenient": rules(true), "mismatches": mismatches})
        });
        println!("{}", json!(verdicts));
    }
    Ok(())
}
