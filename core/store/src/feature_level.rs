//! Defines feature levels, which select the rules by which a log entry is applied.
//!
//! Replicas stay equal because they apply the same entries by the same rules, and a node replays the end of its log on
//! every start. So a rule that produces a different state for the same entry never replaces the old rule. It takes
//! effect at a new feature level. The level is part of the state. The leader raises it with
//! [`crate::Action::RaiseLevel`] once every member supports it, and earlier entries keep their old behavior.
//!
//! A level bundles unrelated rules, so code never compares levels. It calls the predicate of one rule, such as
//! `txn.level().unique_tokens()`. The table at the end of this file defines the predicates and so lists what each level
//! changed. The constants are for places where a level is a value, such as the level that a request requires.
//!
//! Longer code for old behavior is collected in `legacy` modules. It stays, because the logs of every release must open.

use minicbor::{Decode, Encode};

/// A feature level. The level of a cluster never decreases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct FeatureLevel(#[n(0)] pub u8);

impl FeatureLevel {
    /// Level 1, the level of a log in which it was never raised (data format 1).
    pub const FIRST: Self = Self(1);
    /// Level 2: unique fencing tokens, and entries whose cost does not grow with the stored data.
    pub const UNIQUE_TOKENS: Self = Self(2);
    /// Level 3: the store tracks the requests of each claim.
    pub const CLAIM_TRACKING: Self = Self(3);
    /// Level 4: epochs and normalized names.
    pub const EPOCHS: Self = Self(4);
    /// Level 5: etcd's transactions, leases, compaction and v2 keys.
    pub const ETCD_API: Self = Self(5);
    /// Level 6: users, roles and tokens.
    pub const ACCESS_CONTROL: Self = Self(6);
    /// Level 7: eviction of waiters that lose access, and self-service tokens.
    pub const WAITER_EVICTION: Self = Self(7);
    /// Level 8: history on disk, key versions, write rates and the results of health checks.
    pub const HISTORY_ARCHIVE: Self = Self(8);
    /// Level 9: compaction leaves no old value readable, the quota has a reserve, and clocks can be
    /// corrected.
    pub const STRICT_COMPACTION: Self = Self(9);
    /// Level 10: sessions run out across leader changes, and keys can have deadlines.
    pub const SESSION_COUNTDOWN: Self = Self(10);
    /// Level 11: subscriptions can forward into queues, and no write uses a key after its deadline.
    pub const FORWARDING: Self = Self(11);
    /// Level 12: the subscriptions of a queue forward together, and a backlog leaves an allowance for short
    /// queues.
    pub const MERGED_FORWARDING: Self = Self(12);
    /// Level 13, unreleased: no default limit removes a message that is still owed.
    pub const OWED_MESSAGES: Self = Self(13);
    /// The highest level that this build supports.
    pub const NEWEST: Self = Self::OWED_MESSAGES;
    /// The level of the previous release. A node replays older entries, but serves no client until its state has risen to
    /// this level. So only the state machine needs the rules up to here.
    pub const OLDEST_SERVED: Self = Self::MERGED_FORWARDING;

    /// Whether this build knows the rules of this level.
    #[must_use]
    pub const fn is_supported(self) -> bool {
        self.0 <= Self::NEWEST.0
    }
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::FIRST
    }
}

/// Defines one predicate per rule. It is true from the level under which the rule is listed.
macro_rules! rules {
    ($($level:ident { $($(#[$doc:meta])+ $rule:ident,)+ })+) => {
        impl FeatureLevel {
            $($(
                $(#[$doc])+
                #[inline]
                #[must_use]
                pub const fn $rule(self) -> bool {
                    self.0 >= Self::$level.0
                }
            )+)+
        }
    };
}

// Each comment states the rule, and then what happens below its level. A rule of a released level must never move.
rules! {
    UNIQUE_TOKENS {
        // Store and cluster

        /// Each grant has its own fencing token. Below, the token is the revision, so grants in one entry share it.
        unique_tokens,
        /// Range deletes, session expiry and topic deletion use the current batch sizes, and a transaction that would
        /// delete too many keys is rejected. Below, batches are larger and such a transaction deletes only some.
        small_delete_batches,
        /// The idempotency table stores replies in blocks and ages them by its own clock. Below, each reply has its own
        /// row and expires by log time.
        reply_blocks,
        /// A client may exceed the quota by a reserve in order to free space. Below, there is no reserve.
        drain_reserve,
        /// The data directory is marked as format 2. Below, it stays at format 1, which the first release can open.
        data_format_2,

        // All recipes

        /// A recipe spreads large work over several entries. Below, one entry does all of it, however long that takes.
        bounded_entries,
        /// A barrier or latch can have an idle TTL. Below, the TTL is ignored.
        idle_ttl,
        /// Objects can be deleted by name prefix. Below, the operation is rejected as malformed.
        delete_by_prefix,

        // Locks, semaphores, elections and barriers

        /// Converting a lock to the mode that is already held cancels a pending upgrade. Below, the upgrade keeps
        /// waiting.
        cancels_upgrades,
        /// Lowering a semaphore's limit evicts waiters that need more permits than the limit. Below, they block the
        /// wait queue.
        evicts_oversized_waiters,
        /// Repeating a resignation that re-enters the election keeps the candidacy. Below, the repeat withdraws it.
        idempotent_resign,
        /// A double barrier counts the parties that entered, so that each has its own index. Below, the index of a
        /// party that left can be reused.
        counts_entered_parties,
        /// Consecutive barrier generations that broke for the same reason share one record. Below, each has its own.
        merges_broken_generations,
        /// A barrier generation whose outcome is no longer stored is reported as `Forgotten`. Below, it is reported as
        /// `Lost`.
        reports_forgotten_generations,

        // Queues

        /// One operation deletes a queue. Below, it is rejected as malformed, and the server deletes the queue in
        /// parts.
        queue_delete,
        /// A configuration that exists only because the queue was paused is marked, and removed on resume. Below, any
        /// configuration that equals the default is removed.
        implied_queue_config,
        /// A redrive restores the send order, priority, group and item ID of dead letters. Below, these are lost.
        lossless_redrive,
        /// A session's uncollected messages are requeued when it stops being the active consumer. Below, they stay
        /// assigned.
        revokes_assignments,
        /// A receive from a broadcast queue is rejected. Below, it is accepted.
        rejects_broadcast_receive,
        /// A barrier queue stores the number of its released generations. Below, no count is stored.
        counts_queued_generations,
        /// A barrier queue deletes a generation as soon as it is empty. Below, the generation stays until it reaches
        /// the front.
        ends_empty_generations,

        // Topics

        /// Lost messages are numbered and recorded per topic and key, so that a subscriber gets exactly its own gaps.
        /// Below, gaps are derived from positions.
        numbers_losses,
        /// A topic records the seq at which it was created, and `expect_last_seq` accepts that seq or 0 until the first
        /// publish. Below, a topic that does not exist matches only 0.
        records_initial_seq,
        /// A change of retention applies `max_per_key` before the other limits. Below, the other limits apply first.
        sweeps_keys_first,
        /// A receive applies its acks before it attaches to a session. Below, it applies them afterwards.
        acks_before_receive,
        /// A delivery that is requeued because its session was closed does not count as a failed attempt. Below, it
        /// counts.
        clean_close_is_no_attempt,
        /// A dead letter lists the subscriptions in which it failed earlier. Below, it names only the last one.
        dead_letter_history,
        /// A dead letter larger than its topic's `max_bytes` is kept until the next publish. Below, the limit applies
        /// to it too.
        keeps_oversized_dead_letter,
        /// The number of a subject's subscriptions is stored. Below, they are counted by listing them.
        counts_subscriptions,
        /// Changing a subscription to shared mode removes its exclusive consumer. Below, the consumer stays recorded.
        releases_exclusive_consumer,
        /// A subscription's keys include an incarnation. Below, a recreated subscription uses the keys of the deleted
        /// one.
        subscription_incarnations,
        /// A subscription can start with `Start::Last`. Below, the server proposes an explicit position instead.
        start_at_last,
    }
    CLAIM_TRACKING {
        /// The store tracks the requests of each claim. Below, it knows only sessions and rejects claim steps.
        tracks_claims,
        /// A waiting receiver has 1 second to collect its messages. Below, it has 15 seconds.
        short_collect_timeout,
    }
    EPOCHS {
        /// The server normalizes object names. Below, it uses them as given, because members that disagree could map
        /// one name to two objects.
        normalizes_names,
        /// Breaking a lock also ends its lock delay. Below, the delay continues.
        break_ends_lock_delay,
        /// A lock delay is stored with the rule and the hold that caused it. Below, only its end is stored.
        records_lock_delay_cause,
        /// A queue counts the messages that it drops. Below, it does not.
        counts_dropped_messages,
        /// A message whose delay would outlast its TTL or the queue's retention is rejected. Below, it is accepted.
        checks_message_delay,
        /// A service stores the number of its permanent instances. Below, no count is stored.
        counts_permanent_instances,
        /// A transaction can acknowledge a delivery of a subscription. Below, the server rejects the request.
        acks_subscriptions_in_transactions,
    }
    ETCD_API {
        /// etcd's transactions, leases, compaction and v2 keys are applied. Below, they are rejected as malformed.
        etcd_commands,
        /// An oversized change clears the history. Below, it is kept in the history.
        drops_oversized_changes,
        /// Keys of any length can be read, compared and deleted. Below, the length limit for writes applies.
        reads_long_keys,
    }
    ACCESS_CONTROL {
        /// Entries can change users, roles and tokens, carry a credential, or be marked as cleanup. Below, such entries
        /// are rejected as malformed.
        access_control,
    }
    WAITER_EVICTION {
        /// A waiter's credentials are recorded, and it is removed when it loses access. Below, it keeps its position.
        evicts_waiters,
        /// Reading or closing a session that has no owner and holds nothing requires a rule. Below, any principal may.
        hides_empty_sessions,
        /// A principal that renews a session without an owner becomes its owner. Below, the session stays without one.
        adopts_sessions,
        /// The cluster stores an incarnation ID. Below, the entry that sets it is rejected as malformed.
        incarnations,
        /// A restored cluster begins its epoch with a log entry and sends it in the peer handshake. Below, the entry is
        /// rejected as malformed and the handshake has no epoch.
        logged_epochs,
        /// A deletion that leaves the tail of the history leaves a tombstone. Below, there are none.
        tombstones,
        /// The state machine limits a transaction's response size and the keys that an etcd transaction scans. Below,
        /// the server checks both before it proposes the transaction.
        limits_transaction_cost,
        /// A queue counts its sent, acknowledged, failed and dead messages. Below, it has no totals.
        queue_totals,
        /// A queue stores the `owner` of a receive. Below, a receive with an owner is rejected as malformed.
        receiver_owners,
        /// Dead letters can be redriven by ID. Below, the operation is rejected as malformed.
        redrive_by_id,
        /// Breaking a lock can be limited to holds up to a fencing token. Below, the server rejects the request.
        breaks_up_to_token,
        /// A change records the user or token that made it, and the causes that recipes give for its events. Below, it
        /// records neither.
        annotates_changes,
    }
    HISTORY_ARCHIVE {
        /// A service instance stores a note with its status, and whether it is unverified. Below, an operation with
        /// either is rejected as malformed.
        instance_health_details,
        /// Only a tail of the history stays in memory, and older changes are evicted to each node's archive. The
        /// default retention is longer. Below, all history is in memory, and an oversized change clears it.
        archives_history,
        /// Keys under a versioned prefix keep their last versions, and a write can have a comment. Below, policies,
        /// rollbacks and comments are rejected as malformed.
        keeps_versions,
        /// A role can have a write rate. Below, the role is stored without it.
        limits_write_rates,
        /// A follower's request for the read index carries its term, which can save the leader a quorum round. Below,
        /// the leader may not know that request.
        confirms_reads_by_request,
        /// A lock claim can name the sessions that enclose it. Below, one that does and must wait is rejected as
        /// malformed.
        nested_locks,
        /// Messages whose deliveries were abandoned get their last one in turn. Below, they are requeued together.
        isolates_suspects,
        /// A service can have a default strategy for picks. Below, settings with one are rejected as malformed.
        service_strategies,
        /// A queue can have flow control. Below, the operation that sets it is rejected as malformed.
        queue_flow_control,
        /// Rate limits exist. Below, their operations are rejected as malformed.
        rate_limits,
        /// Schedules exist. Below, their operations are rejected as malformed.
        schedules,
        /// A restore of this state begins an epoch with short numbers. Below, it begins one with long numbers.
        restores_with_short_numbers,
    }
    STRICT_COMPACTION {
        /// The change at etcd's compact revision is evicted from the tail, which hides the values that it replaced.
        /// Below, it stays, and the native API can read them.
        evicts_etcd_compact_revision,
        /// Once a client has compacted a write's revision, a retry does not return the values that the write read or
        /// replaced. Below, it returns them.
        compacts_stored_replies,
        /// An entry is judged by its net growth, and can use a reserve while messages fill the quota. Below, the first
        /// operation that lacks space rejects it.
        quota_by_net_growth,
        /// A queue can be configured without changing whether it is paused. Below, its configuration decides that.
        keeps_queue_pause,
        /// Clocks that are set change only calendar time, which schedules follow. Below, log time catches up with them
        /// if they are ahead, and ignores them if they are behind.
        corrects_clocks,
        /// A schedule can have a priority and limit when and how often a run starts, and its runs record their attempts.
        /// Below, they record only their result.
        tracks_run_attempts,
    }
    SESSION_COUNTDOWN {
        /// A leader can log the remaining TTLs of unrenewed sessions, and its successor continues from them. Below, the
        /// entry is rejected as malformed, and every new leader grants the full TTL.
        counts_down_sessions,
        /// A timed-out claim on several locks is withdrawn if it is the last on any of them. Below, it must be the last
        /// on all, and otherwise can leave a lock that no claim wants.
        withdraws_whole_claims,
        /// A put can give its key a deadline, and can keep the key's value. Below, both options are ignored.
        key_deadlines,
        /// Claims and leases can use the reserve whatever fills the quota. Below, they can only if messages fill it.
        reserves_for_claims,
        /// Objects take turns while more timers are due than one entry fires. Below, the oldest timer always fires first.
        timers_take_turns,
        /// A send to a barrier queue can name its generation. Below, the generation is ignored.
        sends_name_generations,
        /// A waiting message can be replaced or canceled by its dedup ID. Below, a replacement is an ordinary send, and
        /// a cancellation is rejected as malformed.
        replaces_messages,
        /// A subscription's receive skips unrelated messages through the indexes of topics. Below, it scans them.
        skips_unrelated_messages,
        /// The stored reply of a receive omits the bodies that the state has. Below, it copies them.
        replies_omit_bodies,
        /// A double barrier remembers the generations in which a party was removed instead of leaving. Below, it does not.
        records_removed_parties,
    }
    FORWARDING {
        // Store

        /// An entry first expires the overdue keys that it uses. Below, it treats them as alive until an `Advance` entry
        /// deletes them.
        expires_keys_on_use,
        /// A put can both keep a key's lifetime and name a deadline for a key that has none. Below, it is rejected as
        /// malformed.
        default_deadlines,
        /// A change of roles, users and tokens can require that others are unchanged. Below, it is rejected as malformed.
        auth_preconditions,
        /// Sessions and claims also count the memory of their indexes against the quota. Below, they count as plain keys.
        charges_session_indexes,
        /// The space for long stored replies follows the quota. Below, it is always 64 MiB.
        scales_long_replies,
        /// The stored reply of a batch of new messages has only their first ID and their number, and that of any batch of up to 100
        /// messages is kept as long as a single send's. Below, it has all IDs, and counts as long.
        shortens_send_replies,
        /// The timer of a delivery is derived from its record. Below, it is a key of its own.
        derives_delivery_timers,

        // Barriers and queues

        /// A double barrier stays incomplete when a restore renumbers it. Below, it forgets that a party was removed.
        restores_removed_parties,
        /// An item that names its generation stays out of all others after a break, a restore or a redrive. Below, these
        /// move it to the generation that is filling.
        binds_named_items,
        /// A producer can acknowledge its own item after a restore. Below, the receipt is rejected for its epoch.
        keeps_producer_receipts,
        /// A batch that has lost an item since its release is dead-lettered. Below, the rest is delivered.
        delivers_whole_batches,
        /// A purge or deletion first settles the items of generations that have ended. Below, it counts and discards them.
        sweeps_before_removal,
        /// A dedup ID names all of its messages for as long as they exist. Below, it names the latest one, until that is
        /// delivered.
        indexes_all_dedup_ids,
        /// If a queue becomes `single_active` while a receiver waits with its client's session, the deliveries are bound to
        /// that session. Below, the receiver's own terms apply.
        binds_waiting_consumers,

        // Topics

        /// A subscription can forward into a queue, and its settings can be changed in part. Below, the operation that
        /// does so is rejected as malformed.
        forwards_subscriptions,
        /// A subscription to a pattern skips dead letters, unless the pattern ends in `.dead`. Below, it receives them.
        hides_dead_letters,
        /// Losses are recorded for each pattern and filter that a subscription has. Below, a topic remembers a limited
        /// number of lost keys, and any other loss may be reported as a gap.
        records_losses_by_interest,

        // Problems and services

        /// One bounded record lists lost messages and expired services until they are dismissed. Below, a dismissal is
        /// rejected as malformed, and an empty queue remains for 14 days after it has dropped a message.
        lists_losses,
        /// An operator can override an instance's status and weight. Below, the operation is rejected as malformed.
        overrides_instances,
    }

    MERGED_FORWARDING {
        /// A write that is forwarded to the leader can carry a session's renewal. Below, the renewal follows the write.
        writes_carry_renewals,
        /// The subscriptions of a queue forward together, within the limits of the roles that set them up. Below, each
        /// forwards alone, within the byte limit of a principal that still exists.
        merges_forwarding,
        /// A subscription counts each message that it was owed and did not get. Below, it misses those that are overdue or
        /// replaced, and some dead letters.
        counts_all_losses,
        /// Short queues and topics share an allowance beyond a full quota. Below, all sends and publishes are rejected.
        allows_short_sends,
        /// A message keeps the trace context of its send, a redriven one its former ID, and a subscription's
        /// delivery the name of its worker.
        follows_messages,
        /// The delays of a queue's messages can be ended early.
        expedites_messages,
        /// A queue with a `ttl` is deleted once it has been unused for that long.
        expires_queues,
        /// An instance's overrides outlast its removal, unless that is deliberate. Below, they end with it.
        keeps_overrides,
        /// The history archive refers to a large previous value that its segment already has. Below, it repeats it.
        archives_values_once,
        /// The sends of several calls can share an entry. Below, it is rejected as malformed.
        combines_calls,
    }

    OWED_MESSAGES {
        /// A default limit removes only handled messages, which also give way when space runs short. Below, default
        /// limits apply like those that were set.
        keeps_owed_messages,
        /// A queue can have a `max_bytes`. Below, the setting is ignored.
        limits_queue_bytes,
        /// A queue is judged by the bytes of its keys and of its own dead letters. Below, its size is an estimate that
        /// includes its whole dead-letter queue.
        measures_queues,
        /// A message whose next delivery would come after its expiry becomes a dead letter. Below, it waits and expires.
        dead_letters_late_retries,
        /// A subscription's `dead` counts only the messages that become dead letters. Below, it also counts removed ones.
        counts_only_dead_letters,
        /// Forwarding and schedules stop while their authors' roles lack access. Below, they continue.
        checks_authors,
        /// A role's publishes never wait for the forwarding on its behalf. Below, they are rejected while that is ahead of
        /// the role's rate.
        separates_write_rates,
        /// A turn of forwarding resumes the retention of the topics whose messages it has passed. Below, it resumes all.
        resumes_passed_topics,
        /// A change of settings can require that the stored ones are unchanged, and can reset a subscription's filter, its
        /// dead-letter topic or a service's strategy alone. Below, the server proposes none of that.
        changes_single_settings,
        /// Each message of a send or a publish can have its own trace context. Below, all have that of the request.
        traces_single_messages,
        /// The generations of a new barrier queue count up from its creation revision. Below, they count up from 1.
        never_reuses_generations,
        /// Deregistering or draining a removed instance ends its kept overrides. Below, the instance is not found.
        deregisters_kept_instances,
        /// A role's topics do not count when forwarding is checked against its byte limit. Below, they do.
        forwards_despite_topic_bytes,
        /// A purge, an expedite and a redrive take up to 1,000 message IDs. Below, only a redrive takes IDs, and at most 100.
        takes_message_ids,
        /// A queue's backoff differs between messages. Below, messages that fail together return together.
        jitters_backoff,
        /// A dismissal can name the most lost messages that it may dismiss. Below, the server checks that with a read.
        bounds_dismissals,
    }
}
