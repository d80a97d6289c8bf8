package keydetail

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/ctxvalue/joined"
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
// duplicate.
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
	// Different means that the key holds another write. The next key is tried.
	Different
	// Spent means that the key holds an earlier refusal or expiry. The next key is tried.
	Spent
)

// Write calls try with the keys of a series until one fits. operation describes the write in the log.
//
// The writes of a series take turns, because a write cannot be compared under a key that another one is trying.
//
// In the application's own transaction, a repeat is stored again and reported. The transaction's other statements are
// not skipped either, and may have marked an item as done.
func (a *Attempt) Write(ctx context.Context, seriesName, operation string, try func(key string) Verdict) {
	s := a.seriesOf(seriesName, operation)
	inTx := joined.Active(ctx)
	if !inTx { // the write whose turn it is may be waiting for a lock of the transaction
		defer s.awaitTurn(ctx)()
	}
	a.write(s, operation, inTx, try)
}

// WriteEqual is [Attempt.Write] for a series whose writes are all equal. They may run concurrently.
func (a *Attempt) WriteEqual(seriesName, operation string, try func(key string) Verdict) {
	a.write(a.seriesOf(seriesName, operation), operation, false, try)
}

func (a *Attempt) write(s *series, operation string, inTx bool, try func(key string) Verdict) {
	for number, different := 0, 0; ; {
		number = s.take(number, different < maxCompared)
		verdict := try(uuid.NewSHA1(s.id, []byte(strconv.Itoa(number))).String())
		s.record(number, verdict)
		switch {
		case verdict == Spent:
			continue
		case verdict == Different:
			different++
			continue
		case verdict == Stored && different > 0:
			a.report(slog.LevelWarn, operation, "a retried function made a different write than its earlier attempt, and both are stored",
				"if they are one write, give it an idempotency key, or make it equal in every attempt")
		case verdict == Repeated && inTx:
			a.report(slog.LevelWarn, operation, "a retried function repeated a write in its own transaction, and both are stored",
				"give the write an idempotency key")
			try(uuid.NewString())
		case verdict == Repeated:
			a.report(slog.LevelInfo, operation, "a retried function repeated a write, which is not stored again",
				"if each attempt must add such a write, give it an idempotency key")
		}
		return
	}
}

// seriesOf returns the series with the given name. Beyond maxSeries, it returns one that no other write shares.
func (a *Attempt) seriesOf(name, operation string) *series {
	id := uuid.NewSHA1(uuid.Nil, []byte(a.identity()+"\x00"+name))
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
	return context.WithValue(ctx, contextKey{}, command{attempt: a})
}

// AttemptFrom returns the attempt of the function that received ctx, or nil if Daybook does not retry that function.
func AttemptFrom(ctx context.Context) *Attempt {
	c, _ := ctx.Value(contextKey{}).(command)
	return c.attempt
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
