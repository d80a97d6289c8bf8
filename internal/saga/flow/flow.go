package flow

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/evolution/stored"
)

// Ref identifies one run of a saga instance.
type Ref struct {
	Saga, Key string // with tenants, the key is "tenant/key"
	Run       int    // from 1
	// Salt makes the IDs of the run's commands differ from those in other stores. It is zero for a run that release 0.7
	// has begun, and in a Ref that only names a run.
	Salt uuid.UUID
}

func (r Ref) String() string { return fmt.Sprintf("%s %q run %d", r.Saga, r.Key, r.Run) }

// State is the lifecycle state of an instance.
type State string

// The states of an instance. Whether it is stuck or paused is tracked separately.
const (
	Running      State = "running"
	Compensating State = "compensating"
	Completed    State = "completed"
	Compensated  State = "compensated"
)

// Over reports whether the instance has ended.
func (s State) Over() bool { return s == Completed || s == Compensated }

// Direction says whether a command performs a step, undoes it, or is the final command.
type Direction string

// The directions of a command.
const (
	Do   Direction = "do"
	Undo Direction = "undo"
	End  Direction = "end" // the final command, which reports how the saga ended
)

var commandIDs = uuid.NewSHA1(uuid.NameSpaceURL, []byte("urn:daybook:saga:commands"))

// SaltExtra is the entry of Instance.Extra that holds Ref.Salt. It is stored.
const SaltExtra = "salt:"

// CommandID returns the ID of a step's command. The intent numbers the distinct commands of a step and direction, from
// 1. A resent command keeps its intent, and therefore its ID. IDs are stored, so the derivation must not change.
func CommandID(ref Ref, step string, direction Direction, intent int) uuid.UUID {
	var name []byte
	for _, part := range [...]string{ref.Saga, ref.Key, strconv.Itoa(ref.Run), CommandName(step), string(direction), strconv.Itoa(intent)} {
		name = append(strconv.AppendInt(name, int64(len(part)), 10), ':')
		name = append(name, part...)
	}
	return uuid.NewSHA1(cmp.Or(ref.Salt, commandIDs), name)
}

// StepState is the state of one step of an instance.
type StepState string

// The states of a step.
const (
	Waiting    StepState = "waiting"  // its command was sent, or the group has started
	RetryLater StepState = "retrying" // the last attempt had no effect; a timer starts the next
	Done       StepState = "done"
	Skipped    StepState = "skipped"     // its condition was false
	Refused    StepState = "refused"     // it was refused or given up, and is not retried
	Undoing    StepState = "undoing"     // its undo was sent
	UndoLater  StepState = "undo later"  // its undo failed; a timer resends it
	Undone     StepState = "undone"      // its undo was confirmed, or there was nothing to undo
	UndoFailed StepState = "undo failed" // its undo was refused or given up; an operator must act
)

// Step is the progress of one step. It is stored as JSON, so its names and values must not change.
type Step struct {
	Name         string    `json:"name"`
	Kind         StepKind  `json:"kind,omitempty"`
	State        StepState `json:"state"`
	Intent       int       `json:"intent,omitempty"`       // intent of the latest command; 0 if none was sent
	Attempts     int       `json:"attempts,omitempty"`     // number of failed attempts
	UndoIntent   int       `json:"undoIntent,omitempty"`   // intent of the latest undo
	Undoes       int       `json:"undoes,omitempty"`       // intent of the command that the latest undo reverses
	Undos        int       `json:"undos,omitempty"`        // highest undo intent, including undos of replaced commands
	UndoAttempts int       `json:"undoAttempts,omitempty"` // number of failed undos
	Place        int       `json:"place,omitempty"`        // rank in the order of completion, from 1; the highest is undone first
	Again        bool      `json:"again,omitempty"`        // retry the step once its undo is confirmed
	Carried      bool      `json:"carried,omitempty"`      // a reply reported that the command was executed
	Marked       bool      `json:"marked,omitempty"`       // an operator set the outcome
	Call         bool      `json:"call,omitempty"`         // the step's command is a saga.Call
	LacksResult  bool      `json:"lacksResult,omitempty"`  // an operator's answer must supply the result of the call
	KeyIntent    int       `json:"keyIntent,omitempty"`    // intent of a command with an unknown outcome, whose key later ones reuse
	Answered     bool      `json:"answered,omitempty"`     // a success event arrived before the result of the call, or a flow has heard an event of the command
	Text         string    `json:"text,omitempty"`         // reason for the refusal or the latest failure
	Sent         string    `json:"sent,omitempty"`         // description of the latest command or undo, such as "TakePayment to 42"
	BeganAt      time.Time `json:"beganAt,omitzero"`
	SentAt       time.Time `json:"sentAt,omitzero"` // when the latest command or undo was sent
	EndedAt      time.Time `json:"endedAt,omitzero"`
	Until        time.Time `json:"until,omitzero"` // when a step of KindUntil ends

	// The times of the first failures that Attempts and UndoAttempts count. Rows of older releases lack them.
	FailedAt     time.Time `json:"failedAt,omitzero"`
	UndoFailedAt time.Time `json:"undoFailedAt,omitzero"`

	// UndoIf is the condition of the latest undo, and Probed the highest intent for which a [Probe] was answered.
	UndoIf Condition `json:"undoIf,omitempty"`
	Probed int       `json:"probed,omitempty"`
	// Void is set if the latest command has stored no effect: no event at all, or one that refuses or fails the step.
	Void bool `json:"void,omitempty"`

	// Outlives is set if the reaction that ended a flow sent the step's latest command. The ending leaves it open.
	Outlives bool `json:"outlives,omitempty"`

	// Item is the item of a flow's command or call, if it has one.
	Item string `json:"item,omitempty"`
	// Replaced is set if a flow has sent a later command of the same name and item.
	Replaced bool `json:"replaced,omitempty"`
	// Settled is set if a flow's command needs no undo: a reaction has said so, or its effect was reported to an operator.
	Settled bool `json:"settled,omitempty"`
}

// Reason codes for an instance that is stuck or delayed. Some are stored; Explain derives the others.
const (
	DeadLetter         = "dead_letter"
	ReplyOverdue       = "reply_overdue"
	TimerOverdue       = "timer_overdue"
	CompensationFailed = "compensation_failed"
	Retrying           = "retrying"
	HandlerMissing     = "handler_missing"
	Paused             = "paused"
	OutboxBlocked      = "outbox_blocked"
)

// Stuck says why an instance cannot continue without help. It is zero if the instance is not stuck.
type Stuck struct {
	Reason, Step, Text string
	Since              time.Time
	Cause              Cause
}

// Instance is one run of a saga.
type Instance struct {
	Ref
	Version   int // version of the definition that it started with
	State     State
	Stuck     Stuck
	Steps     []Step            // the steps that have started or been skipped, in that order
	Extra     map[string]string // small additional state of the machine
	Data      any               // the user's state, whose type depends on the definition
	Unknown   stored.Unknown    // stored fields that the type of Data lacks
	StartedBy uuid.UUID         // ID of the start event
	Tenant    string
	// KeyTenant is the tenant with which Key begins. It is empty in a store without tenants.
	KeyTenant string
	// CorrelationID is the start event's correlation ID, or else its ID.
	CorrelationID string
	StartedAt     time.Time
	// KeyEpoch is the epoch from which the keys of its calls derive. It is zero unless the instance began in another store.
	KeyEpoch uuid.UUID
	// Reopened is set for good once the instance has continued after its end, or has given up its key before it.
	Reopened bool
	// Overdue has the due times of the timers that are due and have yet to take effect, by name. It is not stored, and a
	// manager reads it only if [Routing.DatedDeadlines] is set.
	Overdue map[string]time.Time
}

// HasEnded reports whether the instance has ended, even if it was reopened since. The next start event of its key then
// begins a new run.
func (i *Instance) HasEnded() bool { return i.State.Over() || i.Reopened }

// Step returns the progress of the named step, or nil if it has not started.
func (i *Instance) Step(name string) *Step {
	for n := range i.Steps {
		if i.Steps[n].Name == name {
			return &i.Steps[n]
		}
	}
	return nil
}

// Origin identifies the instance's command that caused an event or a reply.
type Origin struct {
	ID        uuid.UUID // zero if no command of this instance did
	Step      string
	Direction Direction
	Intent    int
}

// ReplyState is the kind of result that a command had.
type ReplyState string

// The results of a command.
const (
	ReplyDone    ReplyState = "done"
	ReplyRefused ReplyState = "refused" // the handler rejected it permanently; see Reply.Effect
	ReplyExpired ReplyState = "expired" // it never ran, and never will
	ReplyFailed  ReplyState = "failed"  // it has no effect in the store and never will; external effects are unknown
)

// Reply is the result of a command.
type Reply struct {
	Command      uuid.UUID
	State        ReplyState
	Code, Reason string
	At           time.Time
	// Attempts is how many attempts of Command.Retry a failed command has used. It is 0 if the dispatcher did not apply
	// that policy, which counts as one attempt.
	Attempts int
	// Result is the encoded result of a saga.Call, and ContentType names its encoding. Result is a string so that a Reply
	// is comparable.
	Result, ContentType string
	// Failures counts the failed attempts of the command, whatever its result. It is only shown to operators.
	Failures int
	// Effect is what the handler of a refused command may have done.
	Effect refusals.Effect
}

// Action is an operator's request for one instance.
type Action struct {
	Name   string // one of the Action constants
	Step   string
	Event  *eventstore.RecordedEvent // optional event of an ActionAnswer
	Refuse bool                      // the ActionAnswer is a refusal
	Actor  string
	Reason string
}

// Operator actions. The runtime handles pause, resume and skip; machines handle the rest.
const (
	ActionRetry  = "retry"  // resend a pending command, or repeat a failed one
	ActionAnswer = "answer" // mark the step as done or refused
	ActionCancel = "cancel" // compensate
	ActionMark   = "mark"   // mark the step as undone
	ActionPause  = "pause"
	ActionResume = "resume"
	ActionSkip   = "skip" // drop the buffered input that fails
)

// Input is an event, reply, timer or action for an instance. Exactly one of Event, Reply, Timer and Action is set.
type Input struct {
	Now     time.Time
	Event   *eventstore.RecordedEvent
	Stored  *eventstore.RecordedEvent // the stored event if Event is an [EventPart] of it, or else nil
	Payload any                       // the decoded payload of Event
	ByKey   bool                      // a declared key routed Event to this instance
	Origin  Origin                    // the command that caused Event or Reply
	Reply   *Reply
	Timer   string
	Due     time.Time // of Timer; zero if unknown
	Action  *Action
	// Earlier is set if Event precedes the start event, and is buffered until a declaration or an operator decides whether it counts.
	Earlier bool
}

// StoredEvent returns the event as it is stored in the log. Its ID identifies the delivery, even if the event is split.
func (in Input) StoredEvent() *eventstore.RecordedEvent { return cmp.Or(in.Stored, in.Event) }

// Command is a command that a saga sends, in encoded form.
type Command struct {
	ID        uuid.UUID
	Step      string
	Direction Direction
	Intent    int
	Undoes    uuid.UUID // for an undo, the ID of the command that it reverses
	Again     bool      // the command was sent before, and its stored payload is resent
	Rerun     bool      // with Again: the command has a result, which is discarded so that the handler runs again
	Retry     Retry     // how the dispatcher retries the handler's errors
	UndoIf    Condition // for an undo

	// The Sender's Prepare method sets these fields.
	Type, Target, ContentType string
	Data                      []byte
	Payload                   any  // for tests and [CheckCopies]
	CallsOut                  bool // its handler is not a decision
}

// Retry is the part of a step's retry policy that is left for one command. The zero value selects the dispatcher's
// defaults.
type Retry struct {
	Attempts  int // the attempts that are left, including the first of this command; -1 for no limit
	Failed    int // the step's earlier failed attempts, after which the backoff continues
	Base, Cap time.Duration
}

// CodePermanent is the code of a command that failed with an error marked by bus.Permanent. It is stored.
const CodePermanent = "permanent"

// Timer is a request to set a timer. It replaces the instance's timer of the same name.
type Timer struct {
	Name string
	// After is the delay, by the database's clock. It counts from From, or if that is zero, from the transaction that
	// sets the timer.
	After time.Duration
	From  time.Time
	// Spread is the maximum jitter to add. The amount is a hash of the instance and the timer's name.
	Spread time.Duration
	// Description describes the timer's effect for operators, such as "undoes take-payment, then compensates".
	Description string
}

// Entry is an entry in the history of an instance.
type Entry struct {
	Kind string // started, sent, sent again, waiting, cancel, answered, late, refused, failed, retry, timer, skipped, left out, undo, undone, stuck, completed, compensated, action, ignored
	Step string
	Text string
	// These fields identify the event or operator action that caused the entry, if any.
	Event    uuid.UUID
	Position eventstore.Position
	Actor    string
	Reason   string
}

// Effects are the results of one reaction, in the order in which it recorded them.
type Effects struct {
	Commands  []Command
	Timers    []Timer
	Cancel    []string // names of timers to cancel; those that are not set are ignored
	CancelAll bool     // cancel all timers of the instance before setting Timers
	History   []Entry
	Ended     []StepEnd
	// Closed lists the commands whose step is over. Dispatchers check for this, and do not execute them.
	Closed []uuid.UUID
	// Withdrawn lists closed commands that may be waiting for a retry. The manager sends them again, which ends that wait.
	Withdrawn []Command
	// Ignored counts inputs that changed nothing.
	Ignored int
	// Unmatched describes an event that the instance has missed, and the remedy; see [StreamWatcher].
	Unmatched string
	// Strays lists the answers whose item or child the instance does not run; see [AnswerStray].
	Strays []Stray
	// Result is the result of a saga.Call that the reaction folded into the state, for [CheckCopies].
	Result any
}
