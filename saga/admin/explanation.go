package admin

import (
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// The values of [Explanation.Reason] and [Problem.Reason]. All but ReasonRetrying mean that the instance is stuck.
const (
	ReasonDeadLetter         = flow.DeadLetter         // a command or an input ran out of attempts
	ReasonReplyOverdue       = flow.ReplyOverdue       // an answer is overdue
	ReasonTimerOverdue       = flow.TimerOverdue       // a timer was due more than 30 s ago
	ReasonCompensationFailed = flow.CompensationFailed // a compensation was refused or ran out of attempts
	ReasonRetrying           = flow.Retrying           // a failure will be retried automatically
	ReasonHandlerMissing     = flow.HandlerMissing     // no process has this version of the definition
	ReasonPaused             = flow.Paused             // paused by an operator
	ReasonOutboxBlocked      = flow.OutboxBlocked      // a command or its result has made no progress for 30 s
)

// The values of [Explanation.Cancellation].
const (
	CancellationPending = "pending"  // the outcome of the pivot is unknown, and will decide
	CancellationTooLate = "too_late" // the pivot had succeeded, so the process has sent its CancelRefused
)

// Explanation describes an instance at one moment. Its JSON keys are stable; its sentences may change.
type Explanation struct {
	Saga    string `json:"saga"`
	Key     string `json:"key"`
	Run     int    `json:"run"`
	Runs    int    `json:"runs"` // the number of runs with this key
	Version int    `json:"version"`
	Kind    string `json:"kind"`  // "process", "flow", "after", or "held" for a held event
	State   string `json:"state"` // "running", "compensating", "completed", "compensated"
	// Status is the word under which the instance is shown: "paused", "stuck" or "retrying" if one of them applies, in that
	// order, and otherwise State.
	Status string `json:"status"`
	// Cause says why the instance compensates or was compensated. It is zero if that is unknown.
	Cause Cause `json:"cause,omitzero"`

	// Stuck reports that the instance needs intervention, by the same rule as [Filter.Stuck]. Reason, Text and Since repeat the
	// first of Problems.
	Stuck    bool      `json:"stuck"`
	Reason   string    `json:"reason,omitempty"`
	Text     string    `json:"text,omitempty"`
	Since    time.Time `json:"since,omitzero"`
	Problems []Problem `json:"problems,omitempty"`

	// Sentence is a one-sentence summary, safe for a terminal.
	Sentence string `json:"sentence"`

	// Awaits describes the current wait, which began at AwaitsSince.
	Awaits      string    `json:"awaits,omitempty"`
	AwaitsSince time.Time `json:"awaits_since,omitzero"`

	// Cancellation is set if an event of a process's CancelOn has arrived and has not led to compensation. It is one of
	// the Cancellation constants.
	Cancellation string `json:"cancellation,omitempty"`

	// Done, Now and Compensated are the completed, active and compensated steps. Done omits the final command.
	// Compensated is in the order of undoing, and includes the steps with [StepInfo.NothingToUndo].
	// Other holds the steps that were skipped, refused or left out, or whose
	// compensation failed. ToCome names the steps that have not started; it is nil if they are unknown. A step
	// inside a child is among them, by its declared name, while any child may still start it.
	Done        []StepInfo `json:"done"`
	Now         []StepInfo `json:"now"`
	ToCome      []string   `json:"to_come"`
	Compensated []StepInfo `json:"compensated"`
	Other       []StepInfo `json:"other,omitempty"`
	// Order names all steps in the order of the definition, or in the order in which they started if the definition has
	// none. The final command is last. A group of parallel steps is represented by its members. The items of a step
	// are not listed; see [StepInfo.Of]. Nor are the steps of a child.
	Order []string `json:"order,omitempty"`
	// ChildOrder is Order for each child that has started, by its Name. It has the Name of each of its steps, including
	// those that have not started.
	ChildOrder map[string][]string `json:"child_order,omitempty"`

	// Final holds the final commands that have succeeded after failed attempts.
	Final []StepInfo `json:"final,omitempty"`

	// Retryable names the steps that [Operator.Retry] can help now. An empty name means a failed input or timer.
	// Cancelable reports whether [Operator.Cancel] applies now. For a flow without a ReactCancel, which it would end
	// without an undo, Cancelable is set only if a remedy suggests that.
	Retryable  []string `json:"retryable,omitempty"`
	Cancelable bool     `json:"cancelable,omitempty"`

	Commands []CommandInfo `json:"commands"` // the last 100 and the last 2,000 of items, ordered by their first send
	Timers   []TimerInfo   `json:"timers"`   // the next 100, ordered by due time
	Held     int           `json:"held"`     // the number of buffered inputs
	Letters  []LetterInfo  `json:"letters,omitempty"`
	Timeline []Entry       `json:"timeline"` // the last 500 history entries and the last 500 of items, oldest first
	Earlier  int64         `json:"earlier"`  // the number of older entries that Timeline omits
	Actions  []ActionInfo  `json:"actions,omitempty"`

	Tenant        string    `json:"tenant,omitempty"`
	CorrelationID string    `json:"correlation_id,omitempty"`
	StartedBy     uuid.UUID `json:"started_by"` // the ID of the start event
	StartedAt     time.Time `json:"started_at"`
	ChangedAt     time.Time `json:"changed_at"`
	EndedAt       time.Time `json:"ended_at,omitzero"`
	At            time.Time `json:"at"` // the time of the snapshot
}

// String returns e.Sentence.
func (e Explanation) String() string { return e.Sentence }

// Problem describes one cause of delay and its remedy.
type Problem struct {
	Reason string    `json:"reason"` // one of the Reason constants, such as [ReasonPaused]
	Step   string    `json:"step,omitempty"`
	Text   string    `json:"text"`
	Since  time.Time `json:"since,omitzero"`
	// Remedy describes the fix. Commands are the CLI commands that apply it.
	Remedy   string   `json:"remedy"`
	Commands []string `json:"commands,omitempty"`
	// Letter is the dead letter that causes the problem, or zero. Package deadletter can show and redrive it.
	Letter uuid.UUID `json:"-"`
	// Items names the items of Step, as in "reserve:tea", if several share the problem. A retry in Commands then covers
	// them all, and the other commands the first. For a single item, Step is its name. For a step in several
	// children, Step is its declared name, and Items has names such as "label:acme".
	Items []string `json:"items,omitempty"`
}

// StepInfo describes the progress of a step.
type StepInfo struct {
	Name     string    `json:"name"`
	State    string    `json:"state"`              // "waiting", "retrying", "done", "skipped", "refused", "undoing", "undo later", "undone", "undo failed"
	Intent   int       `json:"intent,omitempty"`   // the number of its latest command, from 1
	Attempts int       `json:"attempts,omitempty"` // attempts that are known to have failed
	Undos    int       `json:"undos,omitempty"`    // failed compensation attempts
	Carried  bool      `json:"carried,omitempty"`  // its command was executed
	Marked   bool      `json:"marked,omitempty"`   // an operator set the result
	Text     string    `json:"text,omitempty"`     // the cause of the refusal or of the last failure
	BeganAt  time.Time `json:"began_at,omitzero"`
	SentAt   time.Time `json:"sent_at,omitzero"`
	EndedAt  time.Time `json:"ended_at,omitzero"`

	// Tried and UndoTried count all attempts of the step and of its compensation. Unlike Attempts and Undos, they include
	// those that a dispatcher has repeated by itself, and those before an operator's retry.
	Tried     AttemptCount `json:"tried,omitzero"`
	UndoTried AttemptCount `json:"undo_tried,omitzero"`

	// LeftOut is set for an optional step or item that was left out: "refused" or "missed its deadline". State then
	// follows its undo, if it needs one. A child can also have "failed". The Text of a child that has given up says at
	// which step.
	LeftOut string `json:"left_out,omitempty"`

	// NothingToUndo reports that a step of a process is in the state "undone" without an undo, because it needed none.
	// A child or a step with items has it if nothing inside it was undone.
	NothingToUndo bool `json:"nothing_to_undo,omitempty"`

	// LacksResult reports that the state needs the result of the step's function, so a [HandAnswer] must supply it.
	LacksResult bool `json:"lacks_result,omitempty"`

	// Kind is "each" for a step with items, "wait" for a saga.Wait, "until" for a saga.Until and "child" for a step with
	// Steps or an item of a saga.Child. It is empty for other steps and items.
	Kind string `json:"kind,omitempty"`
	// Of and Item are set for an item, whose Name is "Of:Item". They are the name of its step, and its key. The key
	// of a child is escaped in Name, and not in Item.
	Of   string `json:"of,omitempty"`
	Item string `json:"item,omitempty"`
	// Parent is the Name of the step, group or child that directly contains this one. It is set only in a process with
	// children.
	Parent string `json:"parent,omitempty"`
	// Until is the deadline of a wait or the end of a pause, while the step is waiting.
	Until time.Time `json:"until,omitzero"`
}

// StateText formats the step's state and its cause. If a "refused" step ran out of attempts, its external outcome is
// unknown, and the text reads like "given up: attempts_exhausted: the bank is unavailable".
func (internals) StateText(s StepInfo) string {
	verb, why := s.State, s.Text
	if verb == string(flow.Refused) {
		verb, why = describeRefusal(s.Text)
	}
	switch {
	case s.LeftOut == "":
	case s.State == string(flow.Undone) && s.Kind == string(flow.KindChild):
		return "left out: " + s.Text
	case s.State == string(flow.Undone):
		return "left out: " + s.LeftOut
	default:
		verb = "left out, " + verb
	}
	return joinReason(verb, why)
}

// Entry is one entry of an instance's history.
type Entry struct {
	Entry    int64     `json:"entry"`
	At       time.Time `json:"at"`
	Kind     string    `json:"kind"`
	Step     string    `json:"step,omitempty"`
	Text     string    `json:"text,omitempty"`
	Event    uuid.UUID `json:"event,omitzero"`
	Position string    `json:"position,omitempty"`
	Actor    string    `json:"actor,omitempty"`
	Reason   string    `json:"reason,omitempty"`
}

// TimerInfo describes a pending timer.
type TimerInfo struct {
	Name     string    `json:"name"`
	DueAt    time.Time `json:"due_at"`
	Does     string    `json:"does,omitempty"`
	SetAt    time.Time `json:"set_at"`
	Attempts int       `json:"attempts"`        // failed attempts
	Owner    string    `json:"owner,omitempty"` // the process that claimed it
	Error    string    `json:"error,omitempty"` // of the last attempt, or the partition key whose dead letter it waits for
	// FreeAt is the earliest time at which a process can claim the timer: its due time, or the end of a lease or
	// backoff. It is zero if the instance is paused, or the timer has used up its attempts or waits for a dead letter.
	FreeAt time.Time `json:"free_at,omitzero"`

	visible time.Time // the column visible_at, from which FreeAt is derived
	id      int64
}

// suspended reports whether the timer is paused or has used up its attempts.
func (t TimerInfo) suspended() bool { return t.FreeAt.IsZero() }

// LetterInfo describes a dead letter that is related to an instance; see package outbox/deadletter. It is also a
// [Problem] if one of the instance's commands caused it, or if it has the key of an unfinished instance. Otherwise it
// only shares the instance's correlation ID.
type LetterInfo struct {
	ID       uuid.UUID `json:"id"`
	Consumer string    `json:"consumer"`
	Version  int       `json:"version"`
	State    string    `json:"state"` // "retrying", "parked"
	Type     string    `json:"type"`
	Error    string    `json:"error"`
	FailedAt time.Time `json:"failed_at"`
}

// ActionInfo describes an operator's action on the instance.
type ActionInfo struct {
	Plan   uuid.UUID `json:"plan"`
	Action string    `json:"action"`
	Step   string    `json:"step,omitempty"`
	Actor  string    `json:"actor"`
	Reason string    `json:"reason"`
	State  string    `json:"state"` // "open", "done", "refused", "cancelled"
	Result string    `json:"result,omitempty"`
	At     time.Time `json:"at"`
	DoneAt time.Time `json:"done_at,omitzero"`
	// NoEffect reports an answer which says that the step had no effect.
	NoEffect bool `json:"no_effect,omitempty"`
}
