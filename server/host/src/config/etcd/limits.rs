//! Translates etcd's request limits, and parses numbers as Go does.

use super::translate::Translation;

/// The highest `--etcd-max-request`, which is also the most that etcd recommends. The history must hold such a value
/// together with the previous one.
pub const MAX_REQUEST_BYTES: u64 = 10 << 20;
/// The highest `--etcd-max-txn-ops`.
pub const MAX_TXN_OPS: u64 = 32_768;

pub(super) fn translate(out: &mut Translation) {
    for (flag, least, most) in [("max-request-bytes", 1, MAX_REQUEST_BYTES), ("max-txn-ops", 0, MAX_TXN_OPS)]
    {
        let Some(text) = out.input.get(flag).map(str::to_owned) else { continue };
        let Some(wanted) = number(&text).and_then(|it| u64::try_from(it).ok()).filter(|it| *it >= least)
        else {
            out.warn(format!("--{flag} is ignored, because it is not a positive number value={text:?}"));
            continue;
        };
        if wanted > most {
            out.warn(format!(
                "--{flag} cannot be honored, and a lower limit applies value={wanted} limit={most}"
            ));
        }
        out.set(flag, wanted.min(most).to_string());
    }
}

/// Parses a whole number such as `1_000`, `0x10`, the octal `010`, or `8.589934592e+09`, which Helm writes.
pub(super) fn number(text: &str) -> Option<i64> {
    let text = text.trim_start_matches('+').replace('_', "").to_ascii_lowercase();
    let in_radix = |(prefix, radix)| i64::from_str_radix(text.strip_prefix(prefix)?, radix).ok();
    let integer = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8), ("", 10)].into_iter().find_map(in_radix);
    integer.or_else(|| text.parse::<f64>().ok()?.to_string().parse().ok())
}
