//! The time of a restore: checks of `--epoch` and of the clock, on which the epoch of the new cluster depends.

use coracle_store::{Epoch, Timestamp};

use super::RestoreOptions;

/// How far `--epoch` may be from the clock: long enough to restore each member in turn, and short enough to reject an
/// old command line.
const EPOCH_TOLERANCE_SECONDS: u64 = 3600;
/// How far correct clocks may differ.
const CLOCK_SKEW_SECONDS: u64 = 60;

/// Runs the checks of `--epoch` and the clock that do not need the source.
pub(crate) fn check_requested_epoch(options: &RestoreOptions, now: Timestamp) -> Result<(), String> {
    let now = next_second(now);
    match options.epoch {
        None if options.initial_members.len() > 1 => Err(format!(
            "all initial members must be restored with the same epoch: give each of them --epoch {now}"
        )),
        Some(epoch) if epoch.0.abs_diff(now.0) > EPOCH_TOLERANCE_SECONDS => Err(format!(
            "--epoch is the time of this restore in seconds since 1970, and {epoch} is more than an hour from this machine's clock: give all initial members --epoch {now}"
        )),
        _ if now > Epoch::LAST => Err("this machine's clock is centuries ahead: correct the clock".into()),
        _ => Ok(()),
    }
}

/// Chooses the epoch for a state that was last modified at `written` and whose next epoch is at least `earliest`.
pub(crate) fn choose(
    requested: Option<Epoch>,
    now: Timestamp,
    written: Timestamp,
    earliest: Epoch,
) -> Result<Epoch, String> {
    let now = next_second(now);
    let known = next_second(written).max(earliest);

    match requested {
        Some(epoch) if epoch < earliest => Err(format!(
            "this state already has revisions of epoch {epoch} or later: use --epoch {}",
            earliest.max(now)
        )),
        Some(epoch) => Ok(epoch),
        None if known.0 > now.0 + CLOCK_SKEW_SECONDS => Err(format!(
            "this machine's clock is {} s behind the last write, so new fencing tokens might not be greater than old ones: correct the clock. If the clock is right, use --epoch {now}",
            known.0 - now.0
        )),
        None => Ok(now.max(earliest)),
    }
}

/// The earliest second that a correct clock can show when the new cluster starts. All initial members get the same
/// result.
pub(crate) fn earliest(nominal: Epoch, is_given: bool) -> Epoch {
    Epoch(nominal.0.saturating_sub(CLOCK_SKEW_SECONDS + if is_given { EPOCH_TOLERANCE_SECONDS } else { 0 }))
}

pub(crate) fn next_second(time: Timestamp) -> Epoch {
    Epoch(time.0 / 1000 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Member;

    const NOW: Timestamp = Timestamp(1_800_000_000_500);
    const NEXT: Epoch = Epoch(1_800_000_001);

    #[test]
    fn epoch_defaults_to_now_unless_clock_is_behind() {
        let hour_ago = Timestamp(NOW.0 - 3_600_000);
        let in_an_hour = Timestamp(NOW.0 + 3_600_000);
        assert_eq!(choose(None, NOW, hour_ago, Epoch(1)), Ok(NEXT));
        assert_eq!(choose(None, NOW, NOW, Epoch(NEXT.0 + 1)), Ok(Epoch(NEXT.0 + 1)), "restored a moment ago");
        assert!(choose(None, NOW, in_an_hour, Epoch(1)).unwrap_err().contains("3600 s behind"));
        assert_eq!(
            choose(Some(NEXT), NOW, in_an_hour, Epoch(1)),
            Ok(NEXT),
            "the old cluster's clock was wrong"
        );
        assert!(choose(Some(NEXT), NOW, NOW, Epoch(NEXT.0 + 9)).unwrap_err().contains("--epoch 1800000010"));
    }

    #[test]
    fn several_initial_members_need_an_epoch_within_an_hour() {
        let requested = |epoch| {
            check_requested_epoch(
                &RestoreOptions {
                    initial_members: vec![Member::default(); 3],
                    epoch,
                    ..RestoreOptions::default()
                },
                NOW,
            )
        };
        assert_eq!(requested(Some(Epoch(NEXT.0 - EPOCH_TOLERANCE_SECONDS))), Ok(()));
        for epoch in
            [None, Some(Epoch(1)), Some(Epoch(NEXT.0 - EPOCH_TOLERANCE_SECONDS - 1)), Some(Epoch(NOW.0))]
        {
            assert!(requested(epoch).unwrap_err().ends_with("--epoch 1800000001"), "{epoch:?}");
        }
    }
}
