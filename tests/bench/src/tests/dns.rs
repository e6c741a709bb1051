//! Tests which DNS responses count as answered.

use crate::dns::is_complete;

#[test]
fn only_complete_answers_count() {
    let header = |flags, code, answers| [0, 7, flags, code, 0, 1, 0, answers, 0, 0, 0, 0];
    assert!(is_complete(&header(0x84, 0x80, 5), 5));
    for response in [&header(0x84, 0, 4)[..], &header(0x86, 0, 5), &header(0x84, 2, 5), &[0, 7]] {
        assert!(!is_complete(response, 5), "{response:?}");
    }
}
