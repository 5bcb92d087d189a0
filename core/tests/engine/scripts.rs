//! The scripts on a real server: a test for each rule of `core/src/protocol/redis/README.md`,
//! "Scripts" and "The fence". ⚔ marks a rule that prevents a failure that was once reproduced; each
//! of these tests was seen to fail with its rule broken.
//!
//! | subject | rule | tests |
//! |---|---|---|
//! | Keys | nothing stays when the queue is empty; @client goes at count 0 ⚔ | `queue::an_empty_queue_leaves_nothing` |
//! |  | `…q` and `…w` live 120 s after each join and poll | `queue::joining_and_polling_keep_the_queue_for_two_minutes` |
//! |  | stale metadata is dropped when a queue is recreated | `queue::entries_left_by_an_evicted_queue_are_not_counted` |
//! |  | any byte in names and labels | `faults::any_byte_may_be_in_a_name_or_a_label` |
//! |  | channel of mode S | `walk::a_waiter_in_a_cluster_is_notified_on_a_shard_channel` |
//! | Fence | max(last + 1, clock) | `fence::a_fence_is_the_clock_or_one_more_than_the_last` |
//! |  | grows over the loss of any key | `fence::fences_grow_even_when_every_key_is_lost` |
//! |  | unreadable counts as absent | `fence::an_unreadable_record_counts_as_absent` |
//! |  | the limit of 2^53 ⚔ | `fence::at_the_limit_nothing_is_granted`, `fence::at_the_limit_a_waiter_gets_an_error_and_a_release_still_frees` |
//! |  | remembered while ahead of the clock ⚔ | `fence::a_fence_ahead_of_the_clock_is_remembered_until_the_clock_has_caught_up` |
//! | acquire | holds and records | `holding::a_free_lock_is_held_and_recorded`, `holding::a_second_acquire_is_busy_or_queued` |
//! |  | nine commands for an uncontended pair | `cost::an_uncontended_pair_costs_nine_commands` |
//! |  | no barging ⚔ | `walk::nobody_barges_past_a_living_waiter`, `walk::nobody_barges_where_the_walk_ends_early`, `walk::dead_waiters_do_not_block_an_acquire` |
//! | held | full TTL and the grant's fence at every answer ⚔ | `holding::a_retry_is_answered_with_the_grants_fence_and_a_full_ttl` |
//! |  | recorded ⚔ | `holding::a_retry_with_another_ttl_is_recorded`, `holding::a_retry_after_the_record_was_lost_gets_a_greater_fence` |
//! |  | takes the token out of the queue ⚔ | `holding::a_retry_leaves_no_place_in_the_queue` |
//! |  | never shortens ⚔ | `holding::a_retry_does_not_shorten_an_extension` |
//! | join | order, ticket, counted once | `queue::waiters_are_queued_in_order_of_arrival`, `queue::a_ticket_brings_back_the_old_place`, `queue::a_repeated_acquire_keeps_its_place_and_is_counted_once` |
//! |  | 10,000 at most | `queue::a_full_queue_takes_no_more` |
//! |  | drops up to 8 dead waiters, as poll does | `queue::joining_and_polling_drop_eight_dead_waiters_at_the_head` |
//! |  | @client = max(old, now + window) ⚔ | `queue::a_shorter_window_never_shortens_a_clients_deadline` |
//! | walk | FIFO, one message, state first | `walk::the_lock_is_handed_on_in_order_by_one_message` |
//! |  | dead: deadline, meta, no listener | `walk::a_waiter_whose_clients_deadline_has_passed_is_dead`, `walk::a_waiter_without_meta_is_dead`, `walk::a_waiter_without_a_subscriber_is_dead` |
//! |  | NUMSUB, not PUBLISH's count ⚔; once per client | `walk::a_pattern_subscriber_does_not_keep_dead_waiters_alive`, `walk::a_walk_checks_each_clients_subscription_once` |
//! |  | skips 1,000 dead waiters ⚔ | `walk::the_walk_skips_a_thousand_dead_waiters` |
//! |  | publish under pcall, an error is no receiver ⚔ | `faults::a_refused_message_counts_as_no_receiver` |
//! |  | a polling head is waited for, while it lives | `walk::a_free_lock_is_reserved_for_a_polling_head`, `walk::a_polling_head_is_skipped_after_its_deadline` |
//! |  | deadlines far ahead become 30 s | `walk::deadlines_from_before_a_step_back_of_the_clock_are_cut` |
//! |  | grants to the caller are not published | `queue::a_poll_finds_the_free_lock_and_takes_it_unpublished`, `queue::a_repeated_acquire_finds_the_free_lock_and_takes_it_unpublished` |
//! | cap | cuts to the recorded ttl | `holding::a_remainder_above_the_recorded_ttl_is_cut` |
//! |  | never cuts a foreign value ⚔ | `holding::a_value_that_is_not_the_recorded_grant_is_never_cut` |
//! |  | never cuts an extension ⚔ | `holding::an_extension_is_not_cut`, `holding::an_extension_under_a_clock_that_stepped_back_is_recorded` |
//! | poll | one heartbeat, many tokens | `queue::one_poll_covers_all_waiters_of_a_client` |
//! |  | grants a free lock to the head | `queue::a_poll_that_finds_the_free_lock_hands_it_to_the_head` |
//! |  | gone; never enqueues | `queue::a_poll_reports_a_missing_waiter_as_gone_and_cleans_up` |
//! |  | gone for a waiter that joined with another channel | `moving::a_waiter_whose_channel_has_changed_joins_again` |
//! |  | answers and counts under OOM ⚔ | `faults::without_memory_a_poll_answers_and_counts_as_a_heartbeat` |
//! | release | only for the holder | `holding::release_frees_only_what_the_token_holds` |
//! |  | frees even if the next grant fails; grants under OOM | `faults::a_lock_given_up_is_free_even_if_it_cannot_be_granted`, `faults::without_memory_a_release_still_grants_to_the_next_waiter` |
//! | force release | ends any hold, notifies our holder, grants to the next waiter | `walk::a_forced_release_passes_the_lock_on_and_notifies_the_holder` |
//! | cancel | each state | `queue::cancel_undoes_an_acquire_in_each_state`, `queue::cancelling_the_first_waiter_passes_a_free_lock_on`, `faults::without_memory_a_cancel_still_dequeues_or_passes_the_lock_on` |
//! | extend | only for the holder; pipelined | `holding::extend_is_for_the_holder_only`, `holding::extensions_can_be_pipelined`, `holding::one_call_extends_many_locks_independently` |
//! |  | never shortens ⚔ | `holding::extend_never_shortens_and_records_what_is_in_force` |
//! |  | recorded before set, or refused ⚔ | `faults::without_memory_nothing_is_granted_and_no_lease_is_lost`, `faults::a_shorter_extension_needs_no_record` |
//! |  | makes `…f` outlast the lock | `holding::extend_keeps_the_fence_remembered` |
//! | extend_key, release_key | as extend and release, by the lock's key | `moving::a_lease_is_extended_and_released_by_its_key_alone` |
//! | refresh_fence | greater fences, for the holder only; reports waiters | `refresh_fence::each_refresh_gives_the_holder_a_greater_fence_and_reports_waiters` |
//! |  | answers under OOM ⚔ | `refresh_fence::without_memory_a_lock_lingers_on` |
//! | acquire_fixed, expire | what a cancel spares ⚔; by the lock's key | `fixed::*` |
//! | reclaim | restores only in the pause, never after a release, and hands nothing on in it | `reclaim::*` |
//! | supersede | spares a newer marker | `adopt::a_late_marker_does_not_replace_a_newer_one` |
//! | acquire_set | all or none ⚔; passes no waiter ⚔; repeated; the fast path keeps a greater fence ⚔ | `sets::*` |
//! | acquire_shared_set | counts its own claims on one lock ⚔; repeated; undoes its grants if no fence is left | `sets::*` |
//! | bundles | as acquire and release | `bundles::*` |
//! | inspect |  | `holding::inspect_reports_the_state_and_changes_nothing` |
//! | all | foreign holders | `holding::foreign_holders_are_recognized_and_left_alone` |
//! |  | a wrong type at L | `faults::a_wrong_type_is_an_error_and_stays_as_it_is` |
//! |  | permissions | `faults::the_permissions_that_are_documented_suffice` |
//! |  | EVALSHA's names | `holding::the_scripts_are_named_by_their_hash` |
//! |  | what they cost the server | `cost::*` |
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod adopt;
mod bundles;
mod cost;
mod faults;
mod fence;
mod fixed;
mod holding;
#[expect(dead_code, reason = "the client uses the rest")]
#[path = "../../src/protocol/redis/scripts.rs"]
mod lua;
mod marks;
mod moving;
mod queue;
mod reclaim;
mod refresh_fence;
mod sets;
mod stage;
mod walk;
