// Package crash finds the message whose handler kills its process, for example by os.Exit, a stack overflow, a panic in
// another goroutine or a lack of memory.
//
// A process that takes over an unreleased lease calls [Watch]. Its workers then store a note before each call of user code
// that the crash may have interrupted, and delete it afterwards; see [Allowance]. A note that survives counts a death
// against its messages. Each death makes the next call a stricter test:
//
//  1. The message is handled without a batch.
//  2. It also runs apart from the process's other messages with two or more deaths.
//  3. The worker also waits before the call. If the process dies meanwhile, the cause is elsewhere, and the count
//     returns to 1.
//  4. The message is not handled, and fails with [ErrKilled].
//
// # Invariants
//
//   - Callers that hold a lease call [Notes.Begin] only while [Watched] is true, so a healthy process pays nothing.
//   - A call that returns clears its messages, whatever its result.
//   - A note that cannot be stored does not delay the call. A process ignores a note that it could not delete.
//   - Notes are not flushed to disk: they need only outlive the process, not the database server.
package crash

import (
	"context"
	"errors"
	"hash/fnv"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

var (
	// ErrKilled is the permanent failure of a message. Its text is hashed into the fingerprints of dead letters.
	ErrKilled = errors.New("the process died each time it handled this message: look in its last output for an exit, " +
		"a stack overflow, a panic in a goroutine or a lack of memory; deploy a fix, then retry the message")
	// ErrSplit means that a batch contains a suspect, so its messages must be handled one at a time.
	ErrSplit = errors.New("crash: the batch was being handled when a process died")
)

// The numbers of deaths at which the steps in the package documentation begin.
const (
	single = iota + 1
	exclusive
	delayed
	killed
)

const (
	// Period is how long a process is watched after repeated crashes. It outlasts the delays of retries and of a broker's
	// redeliveries.
	Period = 5 * time.Minute
	// The wait before the last call lasts one lease, within these limits.
	minDelay, maxDelay = 4 * time.Second, 10 * time.Second
	// A note outlasts its call, because a goroutine that panics may let the handler return before the process ends.
	minLinger, maxLinger = time.Millisecond, 25 * time.Millisecond
	// maxExclusive limits how long a hung call keeps other suspects waiting.
	maxExclusive = time.Minute

	statementTimeout, shutdownTimeout = 5 * time.Second, 300 * time.Millisecond
	clearAttempts                     = 3
)

// process is the state that the workers of a pool share.
type process struct {
	until   atomic.Pointer[time.Time] // the end of the watch
	turn    chan struct{}             // a lock: held during an exclusive call
	watches atomic.Int64              // the number of calls of Watch
	writer  writer
	owner   string
	warned  atomic.Bool
}

type processKey struct{}

func processOf(pool *service.Pool) *process {
	p, ok := pool.Shared.Load(processKey{})
	if !ok {
		p, _ = pool.Shared.LoadOrStore(processKey{}, &process{turn: make(chan struct{}, 1), owner: service.OwnerName()})
	}
	return p.(*process)
}

// Watch makes all workers of pool look for a deadly message for at least d. It renews every [Allowance].
func Watch(pool *service.Pool, d time.Duration) {
	p, until := processOf(pool), time.Now().Add(d)
	p.watches.Add(1)
	for old := p.until.Load(); (old == nil || old.Before(until)) && !p.until.CompareAndSwap(old, &until); {
		old = p.until.Load()
	}
}

// Watched reports whether the workers of pool look for a deadly message. pool may be nil.
func Watched(pool *service.Pool) bool {
	if pool == nil {
		return false
	}
	until := processOf(pool).until.Load()
	return until != nil && time.Now().Before(*until)
}

// ID identifies a message among those of its consumer.
type ID = int64

// IDOf returns the ID for a message's unique name.
func IDOf(name []byte) ID {
	h := fnv.New64a()
	_, _ = h.Write(name) // never fails
	return ID(h.Sum64())
}

// Notes stores the notes of the consumer Ref. It is safe for concurrent use.
type Notes struct {
	Pool  *service.Pool
	Ref   registry.Ref
	Lease time.Duration
	Log   *slog.Logger
}

// Begin notes that user code is about to handle messages. The caller must be the only worker that handles them, and must
// call end afterwards. It must hold no connection of Pool.Background during either call. Waiting in Begin does not count
// towards the timeout of a guarded call.
//
// The error is [ErrSplit], [ErrKilled] or that of ctx. ErrKilled is returned once, so that a retry after a fix reaches
// the handler. One more death brings it back.
func (n Notes) Begin(ctx context.Context, messages ...ID) (end func(), err error) {
	defer service.PauseTimeout(ctx)()
	c := call{n, processOf(n.Pool), messages}
	deaths := c.begin(ctx)
	switch {
	case deaths >= single && len(messages) > 1:
		return nil, ErrSplit
	case deaths >= killed:
		n.Log.Error("a message keeps killing the process; deploy a fix, then retry it")
		_ = c.store(ctx, statementTimeout, delayed, "")
		return nil, ErrKilled
	}
	unlock, linger := func() {}, minLinger
	if deaths >= exclusive {
		if unlock, err = c.lock(ctx); err != nil {
			return nil, err
		}
		linger = maxLinger
		n.Log.Warn("the process has died repeatedly while handling one message; trying it in isolation", "deaths", deaths)
	}
	if deaths >= delayed {
		_ = c.store(ctx, statementTimeout, single, c.owner)
		backoff.Sleep(ctx, min(max(n.Lease, minDelay), maxDelay))
	}
	if deaths >= single {
		_ = c.store(ctx, statementTimeout, deaths+1, c.owner)
	}
	if ctx.Err() != nil { // the call does not happen, so it proves nothing
		defer unlock()
		_ = c.store(context.WithoutCancel(ctx), shutdownTimeout, deaths, "")
		return nil, context.Cause(ctx)
	}
	return func() {
		defer unlock()
		backoff.Sleep(ctx, linger)
		c.clear(ctx)
	}, nil
}

// BeginOptional is [Notes.Begin] for tasks that may be skipped, and that several processes may run at once. It reports
// false if two earlier runs of one have not returned.
func (n Notes) BeginOptional(ctx context.Context, tasks ...ID) (end func(), ok bool) {
	c := call{n, processOf(n.Pool), tasks}
	switch deaths := c.begin(ctx); {
	case deaths > single:
		return nil, false
	case deaths == single:
		_ = c.store(ctx, statementTimeout, deaths+1, c.owner)
	}
	return func() { c.clear(ctx) }, true
}

// Clear deletes the notes of messages that were handled under another note.
func (n Notes) Clear(ctx context.Context, messages ...ID) {
	call{n, processOf(n.Pool), messages}.clear(ctx)
}

// lock waits until no other exclusive call runs.
func (p *process) lock(ctx context.Context) (unlock func(), err error) {
	select {
	case p.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	release := sync.OnceFunc(func() { <-p.turn })
	hung := time.AfterFunc(maxExclusive, release)
	return func() { hung.Stop(); release() }, nil
}

// call is one call of user code.
type call struct {
	Notes
	*process
	messages []ID
}

// begin returns the most deaths of any of the messages. If there are none, it stores the note.
func (c call) begin(ctx context.Context) (deaths int) {
	deaths, _ = c.send(ctx, statementTimeout, change{consumer: c.Ref, begins: true, owner: c.owner})
	return deaths
}

// clear deletes the notes of the messages, even if ctx has ended.
func (c call) clear(ctx context.Context) {
	for attempt := 1; attempt < clearAttempts && ctx.Err() == nil; attempt++ {
		if c.store(ctx, statementTimeout, 0, "") == nil {
			return
		}
	}
	_ = c.store(context.WithoutCancel(ctx), shutdownTimeout, 0, "")
}

// store replaces the notes of the messages with one that counts deaths, or with none for 0.
func (c call) store(ctx context.Context, timeout time.Duration, deaths int, owner string) error {
	_, err := c.send(ctx, timeout, change{consumer: c.Ref, deaths: deaths, owner: owner})
	return err
}

// send waits for one change. It logs the first failure that is not an outage.
func (c call) send(ctx context.Context, timeout time.Duration, ch change) (deaths int, err error) {
	ctx, cancel := c.Pool.Latency.WithTimeout(ctx, 2*timeout) // for the connection, and for the statement
	defer cancel()
	deaths, err = c.writer.write(ctx, c.Pool, ch, c.messages)
	if err != nil && ctx.Err() == nil && !service.Unavailable(err) && !c.warned.Swap(true) {
		c.Log.Warn("cannot isolate a message that kills the process: give this role the privileges from `daybook grants`", "error", err.Error())
	}
	return deaths, err
}
