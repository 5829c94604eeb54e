//! Generates a test for each case.

/// Generates the tests for one storage. The [crate's page](crate) describes the arguments.
#[macro_export]
macro_rules! suite {
    (
        storage: $storage:expr,
        capabilities: [$($capability:ident),* $(,)?]
        $(, time: $time:ident)?
        $(, inessential: #[$attribute:meta])? $(,)?
    ) => {
        /// `allowed`: `Real` if the case can't run in virtual time.
        fn run_case(allowed: $crate::Time, case: $crate::Case) {
            let time = match (allowed, [$($crate::Time::$time,)? $crate::Time::Real]) {
                ($crate::Time::Virtual, [chosen, ..]) => chosen,
                ($crate::Time::Real, _) => allowed,
            };
            $crate::run(time, async { $storage }, case);
        }

        #[test]
        fn the_suite_runs_the_cases_of_each_capability() {
            run_case($crate::Time::Virtual, |scene| {
                let has = scene.capabilities();
                let mut listed = has;
                (listed.fifo, listed.handoff_messages, listed.shares) = (false, false, false);
                (listed.once, listed.marks) = (false, false);
                $(listed.$capability = true;)*
                assert_eq!(listed, has, "list exactly the backend's capabilities in `suite!`");
                ::std::boxed::Box::pin(async {})
            });
        }

        $crate::cases! { [always $($capability)*] [$(#[$attribute])?] }
    };
}

/// Generates the tests of `Backend::list_interrupted`, which is optional. `storage` and `time` are
/// as in [`suite!`](crate::suite).
#[macro_export]
macro_rules! list_interrupted_suite {
    (storage: $storage:expr $(, time: $time:ident)? $(,)?) => {
        fn run_list_case(case: $crate::Case) {
            let [time, ..] = [$($crate::Time::$time,)? $crate::Time::Real];
            $crate::run(time, async { $storage }, case);
        }

        $crate::list_interrupted_suite! { @cases
            a_marked_key_is_listed_once_with_the_ttl_of_its_last_mark
            a_key_is_not_listed_while_an_attempt_runs
            a_holder_without_a_running_attempt_does_not_hide_a_mark
            a_dead_holders_key_is_listed_when_its_lease_has_expired
            a_key_with_a_result_is_not_listed
            an_expired_mark_is_not_listed
            an_entry_has_the_start_of_the_newest_attempt_that_was_interrupted
            only_the_matching_keys_of_one_environment_are_listed_in_order
        }
    };
    (@cases $($case:ident)*) => {
        mod interrupted_list {$(
            #[test]
            fn $case() {
                super::run_list_case(|scene| {
                    ::std::boxed::Box::pin($crate::cases::interrupted_list::$case(scene))
                });
            }
        )*}
    };
}

/// The cases of each capability. For each module: the time that it allows, its essential cases, and the others.
#[doc(hidden)]
#[macro_export]
macro_rules! cases {
    ([$($capability:ident)*] $attribute:tt) => {
        $($crate::cases! { $capability $attribute })*
    };
    (always $attribute:tt) => {
        $crate::module! { $attribute requests Virtual [
            a_repeated_acquire_only_lengthens_its_lease
            a_repeated_acquire_keeps_its_place_even_in_a_full_queue
            a_refused_ticket_is_not_stored
            a_repeated_release_leaves_the_next_holder_alone
            requests_after_the_lease_leave_the_next_holder_alone
            a_renewal_never_creates_a_lock
            a_renewal_needs_the_ticket_and_its_token
            a_late_renewal_never_shortens_a_lease
            a_lease_never_ends_early
            an_acquire_after_its_release_gets_a_greater_token
            a_withdrawal_removes_only_its_ticket_however_often_it_comes
            a_heartbeat_after_a_withdrawal_brings_nothing_back
            a_heartbeat_only_lengthens_a_presence
            a_dead_ticket_holds_nobody_up
            a_release_with_keep_sets_the_lease_and_hands_nothing_off
            an_operators_release_needs_only_the_ticket
            each_request_of_a_batch_gets_its_own_reply
            a_token_is_the_time_in_microseconds
            an_acquire_after_its_validity_changes_nothing
            withdrawals_undo_an_acquire_that_is_in_doubt
        ] [] }
        $crate::module! { $attribute taking Virtual [
            one_function_runs_at_a_time
            tokens_grow_with_each_holder
            reject_refuses_while_somebody_waits
        ] [
            reject_refuses_while_the_lock_is_held
            skip_runs_only_if_the_lock_is_free
            different_keys_are_different_locks
        ] }
        $crate::module! { $attribute queueing Virtual [
            a_dropped_waiter_leaves_the_queue
            without_a_wait_a_call_waits_until_it_has_the_lock
        ] [
            without_a_wait_a_call_ends_after_an_outage_of_a_lease
            a_wait_ends_at_its_limit
            a_wait_of_zero_is_one_attempt
            dead_waiters_cost_one_presence_together
        ] }
        $crate::module! { $attribute exits Virtual [
            an_aborted_task_releases_the_lock
        ] [
            a_value_releases_the_lock
            an_error_releases_the_lock
            an_early_return_releases_the_lock
            a_panic_releases_the_lock
            a_call_that_loses_a_select_releases_the_lock
            a_guard_that_is_dropped_outside_of_a_runtime_releases_the_lock
            a_shutdown_stops_functions_and_releases_their_locks
        ] }
        $crate::module! { $attribute holding Virtual [
            min_hold_applies_on_every_exit_path
        ] [
            max_hold_stops_a_function
            max_hold_ends_a_guard
            min_hold_keeps_the_key_after_the_call_has_returned
            without_a_watchdog_the_lease_is_the_limit
            without_a_watchdog_a_handoff_still_gives_the_full_lease
            an_extension_outlasts_an_outage_and_is_renewed
            without_a_watchdog_an_extension_is_the_new_limit
            only_a_held_lock_is_extended_and_only_by_a_valid_length
            a_function_can_release_its_lock_and_run_on
            a_nested_release_leaves_the_outer_lock
            max_waiters_counts_living_waiters
            max_waiters_of_zero_never_waits
            on_lost_continue_runs_on_after_a_loss
            max_hold_and_a_shutdown_stop_a_function_that_runs_on
            a_release_after_a_drop_ends_at_the_release_timeout
            a_release_in_the_background_is_not_waited_for
        ] }
        $crate::module! { $attribute loss Virtual [
            a_function_is_stopped_before_it_is_replaced
        ] [
            a_held_lock_is_renewed_under_the_same_token
            a_late_release_leaves_the_next_holder_alone
            a_guard_learns_of_its_loss
            a_release_reports_a_loss_that_nobody_had_noticed
        ] }
        $crate::module! { $attribute whole_lease Virtual [
            a_function_outlasts_a_stall_of_half_its_lease
        ] [
            a_guard_outlasts_a_stall_of_half_its_lease
            several_keys_outlast_a_stall_of_half_their_lease
            without_a_watchdog_a_function_outlasts_a_stall_of_half_its_lease
        ] }
        $crate::module! { $attribute nesting Virtual [] [
            a_nested_call_is_stopped_when_its_outer_call_ends
            a_nested_call_is_stopped_when_a_nested_outer_call_ends
            an_early_release_stops_nested_calls
            nested_calls_share_the_lock_and_a_spawned_task_does_not
            a_loss_stops_nested_calls_under_a_function_that_runs_on
        ] }
        $crate::module! { $attribute several Virtual [
            each_key_has_its_own_record_and_token
            opposite_orders_do_not_deadlock
        ] [
            a_refused_call_holds_no_key
            one_wait_is_for_all_keys
            a_call_that_is_dropped_half_way_releases_its_keys
            a_nested_call_locks_and_releases_only_the_missing_keys
            nested_calls_take_turns_for_each_key
            without_a_watchdog_the_lease_begins_with_the_last_key
        ] }
        $crate::module! { $attribute real_time Real [
            callers_in_reject_mode_never_overtake_waiters
        ] [
            the_end_of_the_callers_runtime_releases_the_lock
        ] }
    };
    (fifo $attribute:tt) => {
        $crate::module! { $attribute fifo Virtual [
            waiters_enter_in_the_order_of_their_arrival
        ] [] }
        $crate::module! { $attribute handoff_requests Virtual [
            arrival_numbers_and_tokens_come_from_one_counter
            a_repeated_release_hands_off_once
            a_withdrawal_after_a_handoff_passes_the_lock_on
            the_first_lease_after_a_handoff_is_short
            a_handoff_in_the_reply_has_the_full_lease
            an_expired_lock_goes_to_the_first_ticket
            a_message_names_the_ticket_its_number_and_its_token
        ] [] }
    };
    (handoff_messages $attribute:tt) => {
        $crate::module! { $attribute messages Virtual [
            a_handoff_does_not_wait_for_a_heartbeat
        ] [
            a_lost_message_costs_one_heartbeat
        ] }
    };
    (shares $attribute:tt) => {
        $crate::module! { $attribute sharing Virtual [
            readers_and_writers_do_not_overtake_each_other
            callers_must_agree_on_how_they_share
            each_holder_has_its_own_limits
        ] [
            as_many_functions_run_as_there_are_permits
            waiters_get_permits_in_order
            readers_share_and_a_writer_excludes
            a_writer_that_leaves_lets_the_readers_behind_it_in
            each_holder_has_its_own_lease
            a_nested_call_gets_no_more_access_than_its_outer_call
            shared_locks_have_several_keys_waits_and_max_waiters
            a_reader_outlasts_a_stall_of_half_its_lease
            a_permit_outlasts_a_stall_of_half_its_lease
        ] }
        $crate::module! { $attribute shared_requests Virtual [
            repeated_requests_take_and_free_one_permit
            a_reader_whose_lease_is_over_stays_out
        ] [] }
    };
    (once $attribute:tt) => {
        $crate::module! { $attribute once Virtual [
            waiting_calls_get_the_value
            a_result_that_does_not_fit_is_an_error_and_no_second_run
        ] [
            later_calls_get_the_value
            a_result_is_stored_after_an_outage
            results_expire
            once_needs_a_lock_of_its_own
            the_attribute_stores_a_result_for_its_own_function
            waiting_calls_get_a_value_that_has_expired
            a_function_with_once_outlasts_a_stall_of_half_its_lease
        ] }
        $crate::module! { $attribute delivery Virtual [
            a_lock_is_renewed_while_its_result_is_on_the_way
            a_call_never_overtakes_a_result_of_its_own_manager
            a_success_is_stored_without_a_value_that_the_storage_refuses
        ] [
            large_results_take_turns
        ] }
        $crate::module! { $attribute once_requests Virtual [
            the_first_result_stays_as_it_was_stored
            a_late_result_without_a_mark_needs_a_free_lock
            a_result_removes_the_tickets_with_once_for_good
        ] [] }
    };
    (marks $attribute:tt) => {
        $crate::module! { $attribute marks Virtual [
            refuse_runs_nothing_until_the_mark_is_gone
        ] [
            every_interruption_leaves_a_mark
            a_lost_lock_leaves_a_mark
            a_call_that_never_began_leaves_no_mark
            an_error_that_arrives_late_still_removes_its_mark
            a_mark_ends_with_the_time_of_once
            a_mark_can_be_forgotten_during_min_hold
            a_plain_call_with_on_mark_finds_the_mark_of_the_previous_holder
        ] }
        $crate::module! { $attribute mark_requests Virtual [
            a_repeated_acquire_sets_one_mark_which_a_withdrawal_removes
            a_late_end_leaves_the_mark_of_the_next_attempt
            a_late_result_is_stored_while_another_ticket_holds_the_lock
            a_late_result_gives_way_to_a_later_one
            a_late_result_stays_out_of_a_held_key_that_was_forgotten
        ] [] }
        $crate::module! { $attribute mark_labels Virtual [
            another_fingerprint_does_not_run_at_a_mark_and_leaves_it_as_it_was
            a_resolved_value_only_goes_to_the_request_of_its_mark
            a_later_mark_inherits_the_header_or_its_absence
        ] [
            a_mark_that_expires_while_its_function_runs_still_refuses_a_waiter
            a_header_ends_with_the_last_mark
            forever_keeps_a_mark_and_its_resolved_result_for_a_century
        ] }
        $crate::module! { $attribute outcomes Virtual [
            done_becomes_the_result_for_the_remaining_ttl_of_the_mark
            not_done_lets_the_next_call_run
        ] [
            an_error_after_an_effect_refuses_the_duplicates_in_the_queue
            a_declined_effect_removes_only_its_own_mark
            a_question_without_an_answer_keeps_the_mark_and_its_ttl
            retries_and_a_second_resolve_stay_out_during_the_question
            no_answer_replaces_a_late_result_that_arrives_during_the_question
            a_late_not_done_is_an_error_and_keeps_the_mark_of_a_newer_attempt
            an_entry_does_not_resolve_an_attempt_that_is_younger_than_it_says
        ] }
    };
    ($other:ident $attribute:tt) => {
        compile_error!(concat!(
            "there are no cases for `", stringify!($other), "`; list only fifo, handoff_messages, shares, once and marks"
        ));
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! module {
    ($attribute:tt $module:ident $time:ident [$($essential:ident)*] [$($other:ident)*]) => {
        mod $module {
            $($crate::module! { @[] $module $time $essential })*
            $($crate::module! { @$attribute $module $time $other })*
        }
    };
    (@[$($attribute:tt)*] $module:ident $time:ident $case:ident) => {
        #[test]
        $($attribute)*
        fn $case() {
            super::run_case($crate::Time::$time, |scene| {
                ::std::boxed::Box::pin($crate::cases::$module::$case(scene))
            });
        }
    };
}
