package keydetail

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/command/refusals"
)

// AttemptScope is the scope of the keys that an [Attempt] derives. It is stored.
const AttemptScope = "daybook:retried"

// maxSeries bounds the memory of an attempt.
const maxSeries = 250_000

// Attempt is one run of a function that Daybook may run again. It gives keys to the function's writes that have none.
// It is safe for concurrent use.
//
// The writes of one series, such as those to one stream, take numbered keys. A write tries the keys that the attempt
// has not used yet, until one is free or holds the same write. A different write is therefore never taken for a
// duplicate. A write that resembles one which the attempt has not repeated is not stored, because the two may be one
// write with a random value.
type Attempt struct {
	// Began is when the attempt started.
	Began time.Time

	name   string // of the function, for the log
	logger *slog.Logger
	// identity is equal in all attempts that repeat the same work. Keys are stored, so it must not change.
	identity func() string

	mu       sync.Mutex
	series   map[uuid.UUID]*series
	reported []string // log messages
	guarded  []joined.Tx
}

// NewAttempt starts an attempt. It calls identity for each write.
func NewAttempt(name string, logger *slog.Logger, identity func() string) *Attempt {
	return &Attempt{Began: time.Now(), name: name, logger: logger, identity: identity}
}

// Identity returns the text that all attempts at the same work share.
func (a *Attempt) Identity() string { return a.identity() }

// Verdict is the result of trying a write under one key.
type Verdict int

const (
	// Unused means that the write failed or had nothing to store.
	Unused Verdict = iota
	// Stored means that the key now holds the write.
	Stored
	// Repeated means that the key already held the write.
	Repeated
	// Different means that the key holds a write of other types, or one without an effect. The next key is tried.
	Different
	// Varied means that the key holds a write that differs only in its values. The next key is tried if it is in use.
	Varied
	// Spent means that the key holds an earlier refusal or expiry. The next key is tried.
	Spent
)

// ErrVaried is the error of a write that may repeat one of an earlier attempt with other values.
var ErrVaried = errors.New("an earlier attempt of this function has made such a write with other values, so this one is not stored: " +
	"if they are one write, derive its values from the function's input; otherwise give each write an idempotency key")

// Write is a write without a key of its own.
type Write struct {
	// Series names the writes that are compared with each other. Former, if it is set, is the name under which release
	// 0.7 stored the write. That series is continued if it has begun.
	Series, Former string
	// Operation describes the write in errors and in the log.
	Operation string
	// Try makes the write under a key.
	Try func(key string) Verdict
	// TryEmpty, unless it is nil, is Try for a write that may store no events. It returns [Varied] if the write has some.
	// A decision that sees the earlier write in its state can thereby still refuse, or do nothing.
	TryEmpty func(key string) Verdict
	// IsUsed reports whether a key holds any write.
	IsUsed func(key string) (bool, error)
}

// UsedIn returns a [Write.IsUsed] for the outcomes that a store has in a scope.
func UsedIn(ctx context.Context, store eventstore.OnceAppender, scope string) func(key string) (bool, error) {
	return func(key string) (bool, error) {
		_, found, err := store.FirstOutcome(ctx, eventstore.Claim{Scope: scope, Key: key})
		if errors.Is(err, eventstore.ErrReusedKey) {
			return true, nil
		}
		return found, err
	}
}

// Write tries the keys of a series until one fits. It returns nil if the last call of Try has the write's result.
//
// The writes of a series take turns, because a write cannot be compared under a key that another one is trying. Before
// a write fails with [ErrVaried], it waits for concurrent ones, which may be the repeats of those that it resembles.
func (a *Attempt) Write(ctx context.Context, w Write) error {
	if w.Former != "" {
		if used, err := w.IsUsed(keyOf(a.idOf(w.Former), 1)); err != nil {
			return fmt.Errorf("%s: %w", w.Operation, err)
		} else if used {
			w.Series = w.Former
		}
	}
	s := a.seriesOf(w.Series, w.Operation)
	if joined.Active(ctx) { // another write of the series may be waiting for a lock of the transaction
		return a.write(s, w)
	}
	for {
		repeated, err := a.writeInTurn(ctx, s, w)
		if !errors.Is(err, ErrVaried) {
			return err
		}
		select {
		case <-repeated:
		case <-ctx.Done():
			return err
		case <-time.After(maxTurn):
			return err
		}
	}
}

// writeInTurn also returns a channel that is closed when the next write of the series is found to be a repeat.
func (a *Attempt) writeInTurn(ctx context.Context, s *series, w Write) (<-chan struct{}, error) {
	defer s.awaitTurn(ctx)()
	return s.nextRepeat(), a.write(s, w)
}

// WriteEqual is [Attempt.Write] for a series whose writes are all equal. They may run concurrently. try never returns
// [Varied].
func (a *Attempt) WriteEqual(seriesName, operation string, try func(key string) Verdict) {
	_ = a.write(a.seriesOf(seriesName, operation), Write{Operation: operation, Try: try}) // only a varied write fails
}

func (a *Attempt) write(s *series, w Write) error {
	for number, different, varied := 0, 0, false; ; {
		number = s.take(number, varied || different < maxCompared)
		verdict, err := w.try(keyOf(s.id, number), varied)
		s.record(number, verdict)
		if err != nil {
			return fmt.Errorf("%s: %w", w.Operation, err)
		}
		switch verdict {
		case Spent:
			continue
		case Different:
			different++
			continue
		case Varied:
			varied = true
			continue
		case Repeated:
			a.report(slog.LevelInfo, w.Operation, "a retried function repeated a write, which is not stored again",
				"if each attempt must add such a write, give it an idempotency key")
		}
		return nil
	}
}

// try makes the write under key. After a varied write, it stores no events under a key that is free.
func (w Write) try(key string, afterVaried bool) (Verdict, error) {
	if !afterVaried {
		return w.Try(key), nil
	}
	switch used, err := w.IsUsed(key); {
	case err != nil:
		return Unused, err
	case used:
		return w.Try(key), nil
	case w.TryEmpty != nil:
		if verdict := w.TryEmpty(key); verdict != Varied {
			return verdict, nil
		}
	}
	return Unused, ErrVaried
}

func (a *Attempt) idOf(seriesName string) uuid.UUID {
	return uuid.NewSHA1(uuid.Nil, []byte(a.identity()+"\x00"+seriesName))
}

func keyOf(series uuid.UUID, number int) string {
	return uuid.NewSHA1(series, []byte(strconv.Itoa(number))).String()
}

// seriesOf returns the series with the given name. Beyond maxSeries, it returns one that no other write shares.
func (a *Attempt) seriesOf(name, operation string) *series {
	id := a.idOf(name)
	a.mu.Lock()
	s := a.series[id]
	if s == nil && len(a.series) < maxSeries {
		if a.series == nil {
			a.series = map[uuid.UUID]*series{}
		}
		s = newSeries(id)
		a.series[id] = s
	}
	a.mu.Unlock()
	if s != nil {
		return s
	}
	a.report(slog.LevelWarn, operation, "a retried function writes to so many streams that a retry would repeat its further writes",
		"give the writes idempotency keys")
	return newSeries(uuid.New())
}

// report logs each message once per attempt.
func (a *Attempt) report(level slog.Level, operation, message, remedy string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if slices.Contains(a.reported, message) {
		return
	}
	a.reported = append(a.reported, message)
	a.logger.Log(context.Background(), level, message, "function", a.name, "operation", operation, "remedy", remedy)
}

// WithAttempt returns the context for a function that is not the handler of a command.
func WithAttempt(ctx context.Context, a *Attempt) context.Context {
	return context.WithValue(ctx, contextKey{}, command{Handler: Handler{Attempt: a}})
}

// AttemptFrom returns the attempt of the function that received ctx, or nil if Daybook does not retry that function.
// It also returns nil in a transaction that is guarded; see [Attempt.Guard].
func AttemptFrom(ctx context.Context) *Attempt {
	c, _ := ctx.Value(contextKey{}).(command)
	if tx := joined.From(ctx); tx != nil && c.Attempt != nil && c.Attempt.guards(tx) {
		return nil
	}
	return c.Attempt
}

// Queued describes a command that a dispatcher passes to the bus. The dispatcher retries it, and counts the attempts.
type Queued struct {
	Type string
	// Identity is that of the handler's [Attempt].
	Identity string
	// Effect, unless it is nil, receives what the handler may have done, before Dispatch returns.
	Effect *refusals.Effect
}

// WithQueued returns the context in which a dispatcher dispatches a command. The command's handler does not inherit q.
// The handler and its nested commands inherit fence, which may be nil.
func WithQueued(ctx context.Context, q Queued, fence Fence) context.Context {
	return context.WithValue(ctx, contextKey{}, command{queued: q, fence: fence})
}

// QueuedFrom returns the argument of [WithQueued], or the zero value.
func QueuedFrom(ctx context.Context) Queued {
	c, _ := ctx.Value(contextKey{}).(command)
	return c.queued
}
