package eventstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/forms"
)

var (
	// ErrReusedKey means that an idempotency key was already used for a different request. Use one key per request. See
	// [*ReusedKeyError].
	ErrReusedKey = errors.New("eventstore: key used before for another request")
	// ErrInProgress means that a command with the same idempotency key is still running. Retry shortly to get its
	// outcome. See [*InProgressError].
	ErrInProgress = errors.New("eventstore: command in progress")
)

// Size limits in bytes.
const (
	maxScope       = 200
	maxKey         = 255
	maxOutcomeText = 8 << 10
	maxResult      = 1 << 20
)

// Claim is an idempotency key together with the request that it identifies. A command with a claim takes effect once,
// however often it is sent, for as long as the store retains the key.
type Claim struct {
	// Scope is the key's namespace, such as a tenant, a user or a saga. Equal keys in different scopes are unrelated.
	// It has at most 200 bytes and may be empty.
	Scope string
	// Key is the idempotency key that the caller chose. It has 1 to 255 bytes.
	Key string
	// Request is any encoding of the request that is equal for equal requests. The store saves only a keyed hash of it
	// (HMAC-SHA-256, RFC 2104).
	Request []byte
	// Digest is an optional hash of a larger request that the command is a part of, such as an HTTP body. If the key was
	// stored with another digest, it counts as reused. A claim without a digest matches any, and any matches it.
	Digest []byte
	// Call identifies one call among those with the same key. It lets an append that is retried after a lost response
	// recognize its own outcome. If it is zero, every call counts as a different one.
	Call uuid.UUID
	// Payload is set by the command bus, and describes the command inside Request. It lets the store recognize the request
	// of another release.
	Payload forms.Encodings
}

// Validate returns an [*InvalidError] if the key or scope cannot be stored. The error's Field is "key" or "scope", the
// names that a command's sender knows.
func (c Claim) Validate() error {
	if c.Key == "" {
		return &InvalidError{Field: "key", Reason: "is empty", Remedy: "give each command a key of its own, for example a UUID"}
	}
	return cmp.Or(
		checkSizedText("key", c.Key, maxKey, "shorten it, for example to a UUID"),
		checkSizedText("scope", c.Scope, maxScope, "shorten it, for example to a hash"),
	)
}

// OutcomeKind classifies the result of a command.
type OutcomeKind int

const (
	// OutcomeDone means that the command succeeded, possibly without appending events.
	OutcomeDone OutcomeKind = iota
	// OutcomeRefused means that a domain rule refused the command. The refusal is final, and no events were appended.
	OutcomeRefused
	// OutcomeExpired means that the command never ran, because its deadline had passed.
	OutcomeExpired
)

// String returns "done", "refused" or "expired".
func (k OutcomeKind) String() string {
	switch k {
	case OutcomeDone:
		return "done"
	case OutcomeRefused:
		return "refused"
	case OutcomeExpired:
		return "expired"
	}
	return "OutcomeKind(" + strconv.Itoa(int(k)) + ")"
}

// Outcome is the stored result of a command with an idempotency key.
type Outcome struct {
	Kind OutcomeKind
	// Code identifies the rule that refused the command, and Text is the refusal's message. Each has at most 8 KiB.
	// For a success, package aggregate keeps in Code the token of what the command has only read.
	Code, Text string
	// Result is the command's return value, encoded by the caller. It has at most 1 MiB.
	Result      []byte
	ContentType string

	// Streams lists the streams that the command wrote or checked. The store fills it in from the writes. For an
	// outcome without writes, the caller lists the streams that it read, and the store does not verify their versions.
	Streams []OutcomeStream

	// The store sets Token and the fields below it. Token lets a reader wait for the command's events, and is zero if
	// there are none.
	Token Token
	// RecordedAt is the time stored in the command's events, or zero if there are none. At is the time at which the
	// outcome was stored.
	RecordedAt, At time.Time
	// Repeated reports that an earlier call stored the outcome, and this call wrote nothing.
	Repeated bool
}

// OutcomeStream describes a stream that a command wrote or checked.
type OutcomeStream struct {
	Stream StreamID
	// Version is the stream's version after the command. Events counts the events that the command appended.
	Version Version
	Events  int
}

// Validate returns an [*InvalidError] if the outcome cannot be stored.
func (o Outcome) Validate() error {
	if o.Kind < OutcomeDone || o.Kind > OutcomeExpired {
		return &InvalidError{Field: "Outcome.Kind", Value: o.Kind.String(), Reason: "is not known", Remedy: "use OutcomeDone, OutcomeRefused or OutcomeExpired"}
	}
	if len(o.Result) > maxResult {
		return &InvalidError{
			Field: "Outcome.Result", Value: strconv.Itoa(len(o.Result)), Reason: "is more than 1 MiB", Remedy: "store the result elsewhere and return its ID",
		}
	}
	return cmp.Or(
		checkEventText("Outcome.Code", o.Code, maxOutcomeText),
		checkEventText("Outcome.Text", o.Text, maxOutcomeText),
		checkEventText("Outcome.ContentType", o.ContentType, maxOutcomeText),
	)
}

// OnceAppender appends events under an idempotency key, so that a command takes effect once.
type OnceAppender interface {
	// AppendOnce appends writes as [Appender] does, and stores outcome under the claim in the same transaction. If the
	// claim already has an outcome, AppendOnce writes nothing and returns that outcome with Repeated set. If the key
	// was used for a different request, it returns a [*ReusedKeyError].
	//
	// Every write must expect an exact version ([NoStream] or [Exactly]). A conflict returns a [*ConflictError] and
	// stores no outcome. Without writes, only the outcome is stored, as for a refusal. Only an [OutcomeDone] may have
	// events.
	//
	// Repeated is not set if the stored outcome has the same Call as the claim, so a call whose response was lost can
	// be retried unchanged.
	AppendOnce(ctx context.Context, claim Claim, outcome Outcome, writes ...Write) (Outcome, error)
	// FirstOutcome returns the outcome stored under the claim, and whether there is one. Repeated is set unless the
	// outcome has the same Call as the claim.
	//
	// With a [*ReusedKeyError], the outcome may have the kind and the first stream of the stored one, and has nothing
	// else. A bus needs that to recognize the duplicate of a call of Handle without running its handler.
	FirstOutcome(ctx context.Context, claim Claim) (Outcome, bool, error)
	// HoldKey marks the command as running, for all processes, until release is called. If another call holds the key,
	// HoldKey returns an [*InProgressError] without waiting. The mark is advisory: AppendOnce deduplicates commands
	// without it. Calling release more than once is safe.
	HoldKey(ctx context.Context, claim Claim) (release func(), err error)
}

// LockedStreams appends to the streams that a store's WithStreamsLocked has locked. That method runs a function while it
// holds locks that block all other appends to the streams, across processes. The streams need not exist. If its claim is
// not nil, the key is locked first, which is the lock order of AppendOnce. Waiting for the locks stops when ctx ends.
//
// The function reads from the store with the context that it receives, and sees all earlier commits. It may append once,
// through its LockedStreams, as its last action. That append is committed if the function returns nil. Otherwise it is
// rolled back, and the function's error is returned unchanged.
//
// Inside the function, calling WithStreamsLocked again or appending to a locked stream through the store could deadlock.
// Both return an [*InvalidError].
//
// Like any append, the commit can fail with [ErrUnconfirmed]. After [ErrBusy], retry the whole call.
type LockedStreams interface {
	Appender
	// AppendOnce behaves as described for [OnceAppender].
	AppendOnce(ctx context.Context, claim Claim, outcome Outcome, writes ...Write) (Outcome, error)
}

// ReusedKeyError reports an idempotency key that was already used for a different request. Nothing was written. It
// matches [ErrReusedKey].
type ReusedKeyError struct{ Scope, Key string }

// Error returns a message that names the key and the remedy.
func (e *ReusedKeyError) Error() string {
	return fmt.Sprintf("eventstore: key %s of scope %s was used for another request, which may have taken effect: repeat a request with the same values, and give a different request a key of its own",
		quoteTruncated(e.Key), quoteTruncated(e.Scope))
}

// Is reports whether target is [ErrReusedKey].
func (e *ReusedKeyError) Is(target error) bool { return target == ErrReusedKey }

// InProgressError reports an idempotency key whose command is still running. It matches [ErrInProgress].
type InProgressError struct{ Scope, Key string }

// Error returns a message that names the key and the remedy.
func (e *InProgressError) Error() string {
	return fmt.Sprintf("eventstore: the command with key %s of scope %s is being executed: ask again in a moment", quoteTruncated(e.Key), quoteTruncated(e.Scope))
}

// Is reports whether target is [ErrInProgress].
func (e *InProgressError) Is(target error) bool { return target == ErrInProgress }
