use coracle_api::Instant;

use super::*;
use crate::resources::schedule::{time_text, zone_name};

/// Returns the next `count` times of an expression, in UTC and without seconds if they are 0.
fn times(expression: &str, zone: &str, after: &str, count: usize) -> String {
    let timetable =
        Timetable::new(&Timing::Cron { expression: expression.into(), zone: zone.into() }).unwrap();
    let after = Timestamp(after.parse::<Instant>().unwrap().unix_ms());
    let texts: Vec<_> =
        timetable.after(after).take(count).map(|it| time_text(it).replace(":00Z", "")).collect();
    texts.join(" ")
}

#[test]
fn expressions_are_accepted_as_people_write_them() {
    // 1 January 2027 is a Friday.
    for (expression, expected) in [
        ("12 3 * * *", "2027-01-01T03:12 2027-01-02T03:12"),
        ("  12\t3  * * *\r\n", "2027-01-01T03:12 2027-01-02T03:12"),
        ("05 09 * * mon-fri", "2027-01-01T09:05 2027-01-04T09:05"),
        ("0 9 * * 1-5", "2027-01-01T09:00 2027-01-04T09:00"),
        ("0 9 * * 7", "2027-01-03T09:00 2027-01-10T09:00"),
        ("0 9 * * SAT-SUN", "2027-01-02T09:00 2027-01-03T09:00"),
        ("0 9 * * 5/2", "2027-01-01T09:00 2027-01-03T09:00"),
        ("0 0 9 ? * tue,mon/3", "2027-01-03T09:00 2027-01-04T09:00"),
        ("0 9 * * 1-5/2", "2027-01-01T09:00 2027-01-04T09:00"),
        ("0 0 1 JAN,Jul *", "2027-07-01T00:00 2028-01-01T00:00"),
        ("@daily", "2027-01-02T00:00 2027-01-03T00:00"),
        ("@Weekly", "2027-01-03T00:00 2027-01-10T00:00"),
        ("*/20 * * * * *", "2027-01-01T00:00:20Z 2027-01-01T00:00:40Z"),
        ("0 0/15 * * * ?", "2027-01-01T00:15 2027-01-01T00:30"),
        ("0 5/30 * * * ?", "2027-01-01T00:05 2027-01-01T00:35"),
        ("0 15 10 L * ?", "2027-01-31T10:15 2027-02-28T10:15"),
        ("0 15 10 ? * FRI#3", "2027-01-15T10:15 2027-02-19T10:15"),
        ("0 15 10 ? * FRIL", "2027-01-29T10:15 2027-02-26T10:15"),
        ("0 0 9 2W * ?", "2027-01-01T09:00 2027-02-02T09:00"),
        ("0 0 0 1 1 ? 2029", "2029-01-01T00:00"),
        ("0 0 13 * FRI", "2027-01-08T00:00 2027-01-13T00:00"),
        ("0 0 13 * +FRI", "2027-08-13T00:00 2028-10-13T00:00"),
        ("0 0 29 2 *", "2028-02-29T00:00 2032-02-29T00:00"),
        ("0 0 30 2 *", ""),
    ] {
        assert_eq!(times(expression, "UTC", "2027-01-01T00:00:00.5Z", 2), expected, "{expression}");
    }
}

#[test]
fn invalid_and_ambiguous_expressions_are_rejected_with_the_reason() {
    for (expression, reason) in [
        ("", "five fields"),
        ("12 3 * *", "five fields"),
        ("12 3 * * * /usr/bin/report --all --now", "no command"),
        ("12 3 * * * report.sh", "illegal character"),
        ("61 * * * *", "out of bounds"),
        ("*/90 * * * *", "use `every`"),
        ("0 */36 * * *", "use `every`"),
        ("0 0 */45 * *", "use `every`"),
        ("0 0 1 */18 *", "use `every`"),
        ("0 0 * * */14", "use `every`"),
        ("0 22-2 * * *", "wrap around"),
        ("0 0 * * FRI-MON", "wrap around"),
        ("0 0 0 L-3 * ?", "last day"),
        ("0 0 * * MON-FRIL", "write #L"),
        ("0 0 * * 0,5/2L", "write #L"),
        ("*/0 * * * *", "zero"),
        ("H * * * *", "illegal character"),
        ("@reboot", "not a time"),
        ("@often", "@hourly"),
        ("@every 5m", "`every`"),
        ("CRON_TZ=Asia/Tokyo 0 6 * * *", "`zone`"),
        ("0 12 * * ? *", "AWS"),
        ("0 12 ? * MON *", "AWS"),
        ("0 15 10 ? * 6L", "Quartz"),
        ("0 0 9 ? * 2-6", "Quartz"),
        ("0 0 */2 * MON", "both match"),
        ("0 0 0 13 * FRI", "both match"),
    ] {
        let error = Timetable::new(&Timing::Cron { expression: expression.into(), zone: "UTC".into() }).err();
        assert!(
            error.as_ref().is_some_and(|it| it.to_lowercase().contains(&reason.to_lowercase())),
            "{expression}: {error:?}"
        );
    }
}

#[test]
fn a_daily_job_fires_right_after_a_skipped_hour() {
    // Berlin's clocks go from 02:00 to 03:00 at 01:00 UTC on 28 March 2027.
    let expected = "2027-03-27T01:30 2027-03-28T01:00 2027-03-29T00:30";
    assert_eq!(times("30 2 * * *", "Europe/Berlin", "2027-03-27T00:00Z", 3), expected);
    let expected = "2027-03-28T01:00 2027-03-28T12:30";
    assert_eq!(times("30 2,14 * * *", "Europe/Berlin", "2027-03-28T00:00Z", 2), expected);
    // Santiago skips midnight, at 04:00 UTC on 5 September 2027.
    let expected = "2027-09-04T04:00 2027-09-05T04:00 2027-09-06T03:00";
    assert_eq!(times("@daily", "America/Santiago", "2027-09-04T00:00Z", 3), expected);
}

#[test]
fn a_daily_job_fires_once_in_a_repeated_hour_and_an_hourly_job_twice() {
    // Berlin's clocks go from 03:00 back to 02:00 at 01:00 UTC on 31 October 2027.
    let expected = "2027-10-31T00:30 2027-11-01T01:30";
    assert_eq!(times("30 2 * * *", "Europe/Berlin", "2027-10-31T00:00Z", 2), expected);
    assert_eq!(times("30 2 * * *", "Europe/Berlin", "2027-10-31T01:10Z", 1), "2027-11-01T01:30");
    let expected = "2027-10-31T00:30 2027-10-31T01:30 2027-10-31T02:30";
    assert_eq!(times("30 * * * *", "Europe/Berlin", "2027-10-31T00:00Z", 3), expected);
}

#[test]
fn zones_are_found_in_any_capitalization_and_others_are_rejected() {
    assert_eq!(zone_name(" europe/berlin ").unwrap(), "Europe/Berlin");
    assert_eq!(zone_name("utc").unwrap(), "UTC");
    for name in ["", "Berlin", "+01:00", "PST", "localtime", "Etc/Unknown", "../../etc/passwd"] {
        assert!(zone_name(name).unwrap_err().contains("IANA"), "{name}");
    }
}

#[test]
fn intervals_are_aligned_and_a_single_time_may_be_slightly_past() {
    let now = Timestamp(10_000);
    let grace = Millis(1_000);
    assert_eq!(
        Timetable::Every(Millis(2_500)).first_times(now, grace)[..2],
        [Timestamp(12_500), Timestamp(15_000)]
    );
    assert_eq!(Timetable::At(Timestamp(9_500)).first_times(now, grace), [Timestamp(9_500)]);
    assert_eq!(Timetable::At(Timestamp(8_500)).first_times(now, grace), []);
}

#[test]
fn a_skipped_time_fires_even_if_the_clocks_jump_to_a_day_that_does_not_match() {
    // Nuuk's clocks go from 23:00 on Saturday to midnight at 01:00 UTC on 28 March 2027.
    for (expression, expected) in [
        ("30 23 * 3 SAT", "2027-03-28T01:00 2028-03-05T01:30"),
        ("0,59 23 27 * *", "2027-03-28T01:00 2027-04-28T00:00"),
        ("0 30 23 27 3 ? 2027", "2027-03-28T01:00"),
        ("30 23 * * *", "2027-03-28T01:00 2027-03-29T00:30"),
        ("30 23 * * SUN", "2027-03-29T00:30 2027-04-05T00:30"),
        ("0 0 30 2 *", ""),
    ] {
        assert_eq!(times(expression, "America/Nuuk", "2027-03-27T12:00Z", 2), expected, "{expression}");
    }
    // Samoa skipped Friday, 30 December 2011.
    assert_eq!(times("0 9 * * FRI", "Pacific/Apia", "2011-12-28T00:00Z", 1), "2011-12-30T10:00");
}
