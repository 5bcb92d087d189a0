use super::*;

#[test]
fn the_last_callers_linger_time_applies() {
    let at = |ms: u64| Moment::from_nanos(ms * 1_000_000);
    let (mut table, mut effects) = (LingerTable::<()>::new(Duration::from_secs(1)), Vec::new());
    table.handle_grant(1, Moment::NEVER, at(0), &mut effects);
    let acquire = LingerRequest { once: true, until: Moment::NEVER, max_hold: None };
    let (id, _) = table.take(acquire, at(1), &mut effects).unwrap();
    table.handle_release(id, at(2), &mut effects);
    let refresh = FenceRefresh { fence: 100, wanted: false, connection: 1 };
    table.handle_fence_refresh(Some(refresh), at(1), at(2), &mut effects);
    table.set_linger(Duration::from_millis(5), at(2));
    assert_eq!(
        table.take(acquire, at(8), &mut effects),
        None,
        "another client may have waited for 5 ms"
    );
}

#[test]
fn max_hold_applies_after_a_local_handover() {
    let at = |ms: u64| Moment::from_nanos(ms * 1_000_000);
    let (mut table, mut effects) = (LingerTable::<u8>::new(Duration::from_secs(1)), Vec::new());
    table.handle_grant(1, Moment::NEVER, at(0), &mut effects);
    let acquire = LingerRequest { once: false, until: Moment::NEVER, max_hold: None };
    let (first, _) = table.take(acquire, at(0), &mut effects).unwrap();
    let limited = LingerRequest { max_hold: Some(Duration::from_millis(100)), ..acquire };
    table.enter(|| 2, limited, at(1), &mut effects);
    table.enter(|| 3, limited, at(1), &mut effects);
    let refresh = FenceRefresh { fence: 100, wanted: false, connection: 1 };
    table.handle_fence_refresh(Some(refresh), at(1), at(2), &mut effects);
    let planned = table.plan(at(2), &mut effects).unwrap();
    assert!(planned > at(103), "nothing is due before: {planned:?}");
    effects.clear();
    table.handle_release(first, at(3), &mut effects);
    assert!(
        matches!(effects[..], [LingerEffect::Lease { caller: 2, .. }, LingerEffect::Wake, ..]),
        "{effects:?}"
    );
    assert_eq!(table.plan(at(3), &mut effects), Some(at(103)));
    effects.clear();
    table.handle_fence_refresh(
        Some(FenceRefresh { fence: 200, ..refresh }),
        at(3),
        at(4),
        &mut effects,
    );
    assert_eq!(table.plan(at(103), &mut effects), Some(at(203)), "the third has it");
    effects.clear();
    table.plan(at(203), &mut effects);
    assert!(
        matches!(effects[..], [LingerEffect::MaxHoldReached, LingerEffect::Release]),
        "{effects:?}"
    );
}
