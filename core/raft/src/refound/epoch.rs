//! The time of a restore: checks of `--epoch` and of the clock, on which the epoch of the new cluster depends.

use coracle_store::{Epoch, Timestamp};

use super::Founding;

/// For so many seconds an epoch that somebody names is good: time to go from founder to founder, and no line of last week.
const GOOD_FOR: u64 = 3600;
/// By so many seconds clocks differ that are right.
const SKEW: u64 = 60;

/// What can be said before anything is read.
pub(super) fn check_wish(founding: &Founding, now: Timestamp) -> Result<(), String> {
    let now = next_second(now);
    match founding.epoch {
        None if founding.founders.len() > 1 => {
            Err(format!("all founders must begin with the same epoch: give each of them --epoch {now}"))
        }
        Some(epoch) if epoch.0.abs_diff(now.0) > GOOD_FOR => Err(format!(
            "--epoch is the time of this restore in seconds since 1970, and {epoch} is more than an hour from this machine's clock: give all founders --epoch {now}"
        )),
        _ if now > Epoch::LAST => Err("this machine's clock is centuries ahead: set it".into()),
        _ => Ok(()),
    }
}

/// The epoch for a state that was `written` last at that time, and can be followed by the `earliest`.
pub(super) fn choose(
    wish: Option<Epoch>,
    now: Timestamp,
    written: Timestamp,
    earliest: Epoch,
) -> Result<Epoch, String> {
    let (now, known) = (next_second(now), next_second(written).max(earliest));
    match wish {
        Some(epoch) if epoch < earliest => Err(format!(
            "this state has numbers of epoch {epoch} or later already: give --epoch {}",
            earliest.max(now)
        )),
        Some(epoch) => Ok(epoch),
        None if known.0 > now.0 + SKEW => Err(format!(
            "this machine's clock is {} s behind the last write, so new tokens might not be greater than old ones: set the clock. If it is right, give --epoch {now}",
            known.0 - now.0
        )),
        None => Ok(now.max(earliest)),
    }
}

/// The earliest second that a correct clock can show when the new cluster starts. All initial members get the same result.
pub(super) fn earliest(nominal: Epoch, is_given: bool) -> Epoch {
    Epoch(nominal.0.saturating_sub(SKEW + if is_given { GOOD_FOR } else { 0 }))
}

pub(super) fn next_second(time: Timestamp) -> Epoch {
    Epoch(time.0 / 1000 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Member;

    const NOW: Timestamp = Timestamp(1_800_000_000_500);
    const NEXT: Epoch = Epoch(1_800_000_001);

    #[test]
    fn it_is_now_unless_the_clock_is_behind() {
        let (hour_ago, in_an_hour) = (Timestamp(NOW.0 - 3_600_000), Timestamp(NOW.0 + 3_600_000));
        assert_eq!(choose(None, NOW, hour_ago, Epoch(1)), Ok(NEXT));
        assert_eq!(choose(None, NOW, NOW, Epoch(NEXT.0 + 1)), Ok(Epoch(NEXT.0 + 1)), "restored a moment ago");
        assert!(choose(None, NOW, in_an_hour, Epoch(1)).unwrap_err().contains("3600 s behind"));
        assert_eq!(choose(Some(NEXT), NOW, in_an_hour, Epoch(1)), Ok(NEXT), "the old cluster's was wrong");
        assert!(choose(Some(NEXT), NOW, NOW, Epoch(NEXT.0 + 9)).unwrap_err().contains("--epoch 1800000010"));
    }

    #[test]
    fn several_founders_are_given_one_of_this_hour() {
        let wish = |epoch| {
            check_wish(&Founding { founders: vec![Member::default(); 3], epoch, ..Founding::default() }, NOW)
        };
        assert_eq!(wish(Some(Epoch(NEXT.0 - GOOD_FOR))), Ok(()));
        for epoch in [None, Some(Epoch(1)), Some(Epoch(NEXT.0 - GOOD_FOR - 1)), Some(Epoch(NOW.0))] {
            assert!(wish(epoch).unwrap_err().ends_with("--epoch 1800000001"), "{epoch:?}");
        }
    }
}
