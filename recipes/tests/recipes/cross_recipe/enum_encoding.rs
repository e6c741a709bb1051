//! Pins the stored numbers of similar enums. Using one in place of the other would invert stored settings.

use coracle_recipes::{lock, queue, topic};

fn stored<T: minicbor::Encode<()>>(variants: [T; 2]) -> Vec<u8> {
    variants.into_iter().flat_map(|variant| minicbor::to_vec(variant).unwrap()).collect()
}

#[test]
fn similar_enums_keep_their_stored_numbers() {
    assert_eq!(stored([queue::Overflow::Reject, queue::Overflow::DropOldest]), [0, 1]);
    assert_eq!(stored([topic::Overflow::Reject, topic::Overflow::DropOldest]), [1, 0]);
    assert_eq!(stored([lock::Mode::Exclusive, lock::Mode::Shared]), [0, 1]);
    assert_eq!(stored([topic::Mode::Exclusive, topic::Mode::Shared]), [1, 0]);
}
