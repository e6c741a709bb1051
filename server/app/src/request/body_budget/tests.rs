//! Tests which bodies get room in the budget, and which responses are dropped.

use coracle_host::budget::MemoryBudget;
use tokio::time::advance;

use super::*;

const LARGE: usize = 100 * 1024;
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn budget(max: usize) -> Arc<BodyBudget> {
    BodyBudget::new(ClientMemory::new(&MemoryBudget::of(None)), max as u64, STALL_TIMEOUT)
}

fn large() -> Bytes {
    vec![b'x'; LARGE].into()
}

fn reads(response: &mut PendingResponse) -> bool {
    response.next_chunk().unwrap().is_ok()
}

fn upload(budget: &Arc<BodyBudget>, length: usize) -> Option<BudgetReservation> {
    let mut reservation = BudgetReservation::default();
    reservation.resize(budget, BodySize { length, decoded: 0 }).then_some(reservation)
}

#[tokio::test(start_paused = true)]
async fn a_response_with_room_is_dropped_only_after_its_client_has_stalled() {
    let budget = budget(2 * LARGE);
    let mut reading = budget.keep(large(), None);
    let mut stalled = budget.keep(large(), None);

    advance(STALL_TIMEOUT / 2).await;
    assert!(budget.try_room(LARGE).is_none());
    assert!(reads(&mut reading));

    let room = budget.wait_for_room(LARGE, Instant::now() + STALL_TIMEOUT).await;
    assert!(room.is_some());
    assert!(reads(&mut reading));
    assert!(!reads(&mut stalled));

    drop((reading, stalled, room));
    assert_eq!(budget.stats(), (0, 1));
    assert_eq!(budget.memory.used(Purpose::Responses), 0);
}

#[tokio::test(start_paused = true)]
async fn responses_without_room_displace_only_each_other() {
    let budget = budget(LARGE);
    let mut with_room = budget.keep(large(), None);
    let mut older = budget.keep(large(), None);
    let mut newer = budget.keep(large(), None);

    assert!(reads(&mut with_room));
    assert!(!reads(&mut older));
    assert!(reads(&mut newer));
}

#[test]
fn medium_responses_and_larger_ones_cannot_stop_each_other() {
    for (held, wanted) in [(16 * MEDIUM, LARGE), (LARGE, 16 * MEDIUM)] {
        let budget = budget(2 * MEDIUM);
        let rooms: Vec<_> = std::iter::from_fn(|| budget.try_room(held)).collect();
        assert!(!rooms.is_empty());
        assert!(budget.try_room(wanted).is_some());
    }
}

#[test]
fn shared_body_is_counted_once() {
    let budget = budget(2 * LARGE);
    let frame = large();
    let readers: Vec<_> = (0..1000).map(|_| budget.keep_rebuildable(frame.clone(), 0)).collect();
    assert_eq!(budget.stats(), (LARGE, 0));

    drop(readers);
    assert_eq!(budget.stats(), (0, 0));
}

#[test]
fn the_only_upload_always_fits_and_cuts_off_no_reader() {
    let budget = budget(LARGE);
    let mut response = budget.keep(large(), None);

    let first = upload(&budget, 2 * LARGE);
    assert!(first.is_some());
    assert!(upload(&budget, LARGE).is_none());
    assert!(upload(&budget, SMALL).is_some());
    assert!(reads(&mut response));

    drop((first, response));
    assert_eq!(budget.stats(), (0, 0));
    assert_eq!(budget.memory.used(Purpose::Uploads), 0);
}
