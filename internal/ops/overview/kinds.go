package overview

import "slices"

// Kind identifies the rule that found a problem. Each kind has a row in kindRows.
type Kind string

// The kinds of problems.
const (
	HistoryMissing   Kind = "history_missing"
	StoreUnsafe      Kind = "store_unsafe"
	CheckpointAhead  Kind = "checkpoint_ahead"
	SafeHeadStalled  Kind = "safe_head_stalled"
	ConsumerStopped  Kind = "stopped"
	WorkerMissing    Kind = "no_worker"
	OutboxStale      Kind = "outbox_stale"
	MirrorBehind     Kind = "mirror_behind"
	TimersOverdue    Kind = "timers_overdue"
	SagaStuck        Kind = "saga_stuck"
	DeadLetters      Kind = "dead_letters"
	CommandsRetrying Kind = "commands_retrying"
	BreakerOpen      Kind = "breaker_open"
	HandlerMissing   Kind = "no_handler"
	CommandsLimited  Kind = "commands_limited"
	LateEvents       Kind = "late_events"
	TagsNotReady     Kind = "tags_not_ready"
	DuplicateValues  Kind = "duplicate_values"
	ViewDiffers      Kind = "view_differs"
	Findings         Kind = "findings"
	Lagging          Kind = "lag"
	Rebuild          Kind = "rebuild"
	ScheduleLate     Kind = "schedule_late"
	ScheduleFailed   Kind = "schedule_failed"
	ErasurePending   Kind = "erasure_pending"
	SlotLagging      Kind = "replication_slot"
	LongTransaction  Kind = "long_transaction"
	WorkPaused       Kind = "paused"
	DiskFull         Kind = "disk_full"
	TableLocked      Kind = "table_locked"
	StandbyMissing   Kind = "standby_missing"
	WritesFailing    Kind = "writes_failing"
	CrashLoop        Kind = "crash_loop"
	WorkerFailing    Kind = "worker_failing"
	WorkFailing      Kind = "work_failing"
	InboxGap         Kind = "inbox_gap"
	Retrying         Kind = "retrying"
	CommandsFailed   Kind = "commands_failed"
	Unreadable       Kind = "unreadable"
	ShardUnread      Kind = "shard_unread"
	TenantsUnchecked Kind = "tenants_unchecked"
	TenantStuck      Kind = "tenant_stuck"
	ProcessFailing   Kind = "process_failing"
	NotCompleting    Kind = "saga_not_completing"
	NotSucceeding    Kind = "command_not_succeeding"
)

// kindRow says how the problems of a kind are treated. The zero values are the cautious ones.
type kindRow struct {
	kind Kind
	// runbook is the anchor of the section of docs/operations/runbooks.md that names the kind.
	runbook string
	// harmless is set if the problem holds up no work, so that App.Health leaves it out.
	harmless bool
	// publicDetail is set if Problem.Detail is no error text, which could quote a personal value.
	publicDetail bool
	// inferred is set if inference is the kind's purpose, so that an operator who names it asks for its suspicions.
	inferred bool
	// gaugedAsWarning is set if released alerts read the suspicions of the kind as warnings. No new kind needs it.
	gaugedAsWarning bool
	// listsEffects is set if the problems that this kind explains keep their entries in JSON.
	listsEffects bool
}

const statusRunbook = "status-reports-a-problem"

// kindRows ranks the problems of equal severity. Causes stand before their effects.
var kindRows = []kindRow{
	{kind: ShardUnread, runbook: statusRunbook},
	{kind: DiskFull, runbook: statusRunbook},
	{kind: StandbyMissing, runbook: "commits-wait-for-a-standby"},
	{kind: TableLocked, runbook: "a-table-is-locked"},
	{kind: HistoryMissing, runbook: statusRunbook},
	{kind: StoreUnsafe, runbook: statusRunbook},
	{kind: CheckpointAhead, runbook: "a-checkpoint-is-ahead-of-the-log"},
	{kind: TenantsUnchecked, runbook: statusRunbook},
	{kind: WritesFailing, runbook: statusRunbook},
	{kind: SafeHeadStalled, runbook: "all-consumers-are-stalled", publicDetail: true},
	{kind: CrashLoop, runbook: statusRunbook},
	{kind: ConsumerStopped, runbook: "a-worker-is-down"},
	{kind: WorkerFailing, runbook: statusRunbook, listsEffects: true},
	{kind: WorkerMissing, runbook: "a-worker-is-down", publicDetail: true, listsEffects: true},
	{kind: HandlerMissing, runbook: statusRunbook},
	{kind: ProcessFailing, runbook: "one-process-fails", inferred: true, gaugedAsWarning: true, listsEffects: true},
	{kind: BreakerOpen, runbook: statusRunbook, listsEffects: true},
	{kind: WorkFailing, runbook: "work-keeps-failing"},
	{kind: NotCompleting, runbook: "a-saga-has-stopped-completing", inferred: true, gaugedAsWarning: true},
	{kind: NotSucceeding, runbook: "a-command-type-has-stopped-succeeding", inferred: true},
	{kind: TenantStuck, runbook: statusRunbook},
	{kind: OutboxStale, runbook: "the-outbox-keeps-growing"},
	{kind: MirrorBehind, runbook: "a-mirror-is-behind"},
	{kind: TimersOverdue, runbook: "timers-or-schedules-are-late"},
	{kind: SagaStuck, runbook: "a-saga-is-stuck"},
	{kind: DeadLetters, runbook: "dead-letters-are-waiting"},
	{kind: InboxGap, runbook: statusRunbook},
	{kind: Retrying, runbook: statusRunbook},
	{kind: CommandsRetrying, runbook: statusRunbook},
	{kind: CommandsFailed, runbook: "commands-are-failing"},
	{kind: LateEvents, runbook: statusRunbook, harmless: true},
	{kind: TagsNotReady, runbook: statusRunbook},
	{kind: DuplicateValues, runbook: statusRunbook, harmless: true},
	{kind: ViewDiffers, runbook: statusRunbook, harmless: true},
	{kind: Findings, runbook: statusRunbook, harmless: true},
	{kind: Lagging, runbook: "a-consumer-is-falling-behind"},
	{kind: Rebuild, runbook: "a-rebuild-does-not-finish"},
	{kind: ScheduleLate, runbook: "timers-or-schedules-are-late"},
	{kind: ScheduleFailed, runbook: "timers-or-schedules-are-late"},
	{kind: ErasurePending, runbook: "an-erasure-does-not-finish"},
	{kind: SlotLagging, runbook: statusRunbook, harmless: true},
	{kind: LongTransaction, runbook: statusRunbook, harmless: true},
	{kind: WorkPaused, runbook: statusRunbook, harmless: true, publicDetail: true},
	{kind: CommandsLimited, runbook: statusRunbook, harmless: true},
	{kind: Unreadable, runbook: statusRunbook, harmless: true},
}

// Kinds lists all kinds, by rank.
func Kinds() []Kind {
	all := make([]Kind, len(kindRows))
	for i, row := range kindRows {
		all[i] = row.kind
	}
	return all
}

// rank returns the index of k's row, or -1.
func (k Kind) rank() int {
	return slices.IndexFunc(kindRows, func(row kindRow) bool { return row.kind == k })
}

func (k Kind) row() kindRow {
	if i := k.rank(); i >= 0 {
		return kindRows[i]
	}
	return kindRow{}
}

// DegradesHealth reports whether App.Health shows a problem of this kind that needs attention.
func (k Kind) DegradesHealth() bool { return !k.row().harmless }

// HasPublicDetail reports whether the detail of a problem is free of error texts, unless it repeats the reason of a
// consumer for which [Consumer.QuotesError] is true.
func (k Kind) HasPublicDetail() bool { return k.row().publicDetail }

// IncludesSuspicions reports whether a flag that names k also selects its suspicions.
func (k Kind) IncludesSuspicions() bool { return k.row().inferred }

// GaugedAsWarning reports whether the gauge of problems counts the suspicions of k as warnings.
func (k Kind) GaugedAsWarning() bool { return k.row().gaugedAsWarning }
