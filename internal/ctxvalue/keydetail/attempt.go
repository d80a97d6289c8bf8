package keydetail

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/google/uuid"
)

// AttemptScope is the scope of the keys that an [Attempt] derives. It is stored.
const AttemptScope = "daybook:retried"

// maxCompared limits the writes of earlier attempts with which one write is compared.
const maxCompared = 16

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

	mu     sync.Mutex
	series map[uuid.UUID]*series
	warned bool
}

type series struct {
	highest int   // the highest number that was taken
	unused  []int // sorted numbers that were taken and given back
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
func (a *Attempt) Write(seriesName, operation string, try func(key string) Verdict) {
	id := uuid.NewSHA1(uuid.Nil, []byte(a.identity()+"\x00"+seriesName))
	for number, different := 0, 0; ; {
		number = a.take(id, number, different < maxCompared)
		verdict := try(uuid.NewSHA1(id, []byte(strconv.Itoa(number))).String())
		if verdict == Unused || verdict == Different {
			a.giveBack(id, number)
		}
		switch {
		case verdict == Different:
			different++
		case verdict == Stored && different > 0:
			a.warn(operation)
			return
		case verdict != Spent:
			return
		}
	}
}

// take returns the lowest available number above after. Unless reuse is set, it is one that was never taken.
func (a *Attempt) take(id uuid.UUID, after int, reuse bool) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.series == nil {
		a.series = map[uuid.UUID]*series{}
	}
	s := a.series[id]
	if s == nil {
		s = &series{}
		a.series[id] = s
	}
	if i, _ := slices.BinarySearch(s.unused, after+1); reuse && i < len(s.unused) {
		number := s.unused[i]
		s.unused = slices.Delete(s.unused, i, i+1)
		return number
	}
	s.highest++
	return s.highest
}

func (a *Attempt) giveBack(id uuid.UUID, number int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.series[id]
	i, _ := slices.BinarySearch(s.unused, number)
	s.unused = slices.Insert(s.unused, i, number)
}

func (a *Attempt) warn(operation string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.warned {
		return
	}
	a.warned = true
	a.logger.Warn("a retried function made a different write than its earlier attempt, and both are stored",
		"function", a.name, "operation", operation,
		"remedy", "if they are one write, give it an idempotency key, or make it equal in every attempt")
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
}

// WithQueued returns the context in which a dispatcher dispatches a command. The command's handler does not inherit q.
func WithQueued(ctx context.Context, q Queued) context.Context {
	return context.WithValue(ctx, contextKey{}, command{queued: q})
}

// QueuedFrom returns the argument of [WithQueued], or the zero value.
func QueuedFrom(ctx context.Context) Queued {
	c, _ := ctx.Value(contextKey{}).(command)
	return c.queued
}
