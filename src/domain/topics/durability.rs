//! The configs that decide how many replicas have an acknowledged record. A copy gets the stricter
//! value of the two clusters, so that neither the topic's owner nor the destination's administrator
//! loses a guarantee.

use std::sync::Arc;

use crate::side::BySide;
use crate::topics::desired::{MIN_INSYNC_REPLICAS, UNCLEAN_ELECTION, Values};

/// The values to set on a copy with this many `replicas`, given the effective configs of both
/// topics.
pub fn stricter_values(configs: BySide<&Values>, replicas: i16) -> Values {
    let mut values = Values::new();

    // A minimum above the number of replicas would block every producer.
    let minimum = configs.map(|values| values.get(MIN_INSYNC_REPLICAS)?.parse::<i16>().ok());
    if let Some(needed) = minimum.source.map(|minimum| minimum.min(replicas))
        && minimum.destination.is_some_and(|minimum| minimum < needed)
    {
        values.insert(MIN_INSYNC_REPLICAS.into(), needed.to_string().into());
    }

    let is_unclean = configs.map(|values| values.get(UNCLEAN_ELECTION)?.parse::<bool>().ok());
    if is_unclean.source == Some(false) && is_unclean.destination == Some(true) {
        values.insert(UNCLEAN_ELECTION.into(), Arc::from("false"));
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_gets_the_stricter_value_as_far_as_its_replicas_allow() {
        for (key, source, destination, replicas, expected) in [
            (MIN_INSYNC_REPLICAS, "2", "1", 3, Some("2")),
            (MIN_INSYNC_REPLICAS, "3", "1", 2, Some("2")),
            (MIN_INSYNC_REPLICAS, "2", "1", 1, None),
            (MIN_INSYNC_REPLICAS, "1", "2", 3, None),
            (UNCLEAN_ELECTION, "false", "true", 3, Some("false")),
            (UNCLEAN_ELECTION, "true", "false", 3, None),
        ] {
            let configs = BySide {
                source: &Values::from([(key.into(), source.into())]),
                destination: &Values::from([(key.into(), destination.into())]),
            };
            let values = stricter_values(configs, replicas);
            let value = values.get(key).map(|value| &**value);
            assert_eq!(value, expected, "{key}: {source}, {destination}");
        }
    }
}
