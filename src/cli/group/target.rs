//! The value of `--topic` in `hutong group reset-offsets`, which says which partitions are meant.

/// A topic with all or some of its partitions, such as `orders` or `orders:0,3`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionsArg {
    pub topic: String,
    /// The partitions' numbers. If it is empty, all partitions are meant.
    pub numbers: Vec<i32>,
}

impl std::str::FromStr for PartitionsArg {
    type Err = String;

    fn from_str(text: &str) -> Result<PartitionsArg, String> {
        let (topic, numbers) = text.split_once(':').unwrap_or((text, ""));
        let wrong = || format!("'{text}' is not of the form TOPIC or TOPIC:PARTITION,PARTITION");
        if topic.is_empty() || (text.contains(':') && numbers.is_empty()) {
            return Err(wrong());
        }
        let numbers = numbers.split(',').filter(|number| !number.is_empty());
        let numbers = numbers.map(|number| number.parse().ok().filter(|number: &i32| *number >= 0));
        let numbers = numbers.collect::<Option<_>>().ok_or_else(wrong)?;
        Ok(PartitionsArg { topic: topic.to_owned(), numbers })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_read() {
        let read =
            |text: &str| text.parse::<PartitionsArg>().map(|parsed| (parsed.topic, parsed.numbers));
        assert_eq!(read("orders"), Ok(("orders".to_owned(), vec![])));
        assert_eq!(read("orders:0,3"), Ok(("orders".to_owned(), vec![0, 3])));
        for wrong in ["", ":1", "a:", "a:x", "a:-1"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
