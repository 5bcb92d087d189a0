//! Declares a test for each loom model.

use fencelock_interleavings::{events, handles, waits};

macro_rules! models {
    ($($module:ident::$model:ident)*) => {
        $(
            #[test]
            fn $model() {
                $module::$model();
            }
        )*
    };
}

models! {
    handles::a_handle_is_freed_once_and_dropped_by_its_last_user
    handles::a_stale_handle_never_resolves_to_a_new_object
    handles::no_slot_is_allocated_twice
    handles::only_one_new_chunk_of_slots_is_kept
    waits::a_blocked_caller_gets_its_lease
    waits::a_spinning_caller_gets_its_lease
    waits::an_interrupted_caller_leaves_no_lease
    waits::an_unblocked_caller_leaves_no_lease
    waits::a_callback_gets_the_lease_or_it_is_released
    waits::a_caller_that_reads_its_own_connection_misses_no_lease
    waits::a_future_is_woken_for_its_lease
    waits::a_dropped_future_leaves_no_lease
    events::the_reader_of_a_queue_gets_all_in_order
    events::every_push_wakes_the_reader
    events::an_event_loop_is_woken_for_every_result
    events::a_closed_inbox_keeps_nothing
}
