package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/internal/base/safetext"
)

var (
	// ErrAbandoned reports a handler that still runs after its context has ended.
	ErrAbandoned = errors.New("the handler did not return when its time was over")
	// ErrGoexit reports a handler that called [runtime.Goexit], as FailNow of a test does.
	ErrGoexit = errors.New("handler has ended its goroutine")
)

// PanicError reports a panic without its value, which may hold user data.
type PanicError struct{ Kind, Stack string }

func (e *PanicError) Error() string { return "the handler panicked: " + e.Kind }

// Guard calls user code and tracks the calls that it had to abandon, each with a label. The zero value is ready to use.
type Guard[L any] struct {
	// Linger is how long a handler may take to notice the end of its context. Default 400 ms.
	Linger time.Duration

	mu   sync.Mutex
	hung []*Hung[L]
}

// Hung is an abandoned call that still runs.
type Hung[L any] struct {
	Label L
	Since time.Time
}

// Call runs f in its own goroutine, with a context that ends after timeout. It returns the error of f, a [*PanicError],
// [ErrGoexit] or [ErrYield]. If f outlasts its context, Call revokes the attached connection and returns
// [ErrAbandoned]. The caller must then not read anything that f writes.
func (g *Guard[L]) Call(ctx context.Context, label L, timeout time.Duration, f func(context.Context) error) error {
	began := time.Now()
	c := &call{parent: ctx, deadline: began.Add(timeout)}
	c.Context, c.cancel = context.WithCancelCause(ctx)
	c.timer = time.AfterFunc(timeout, func() { c.cancel(context.DeadlineExceeded) })
	defer c.cancel(nil)
	defer c.timer.Stop()
	done := make(chan error, 1)
	go c.run(f, done)
	select {
	case err := <-done:
		return err
	case <-c.Done():
	}
	select {
	case err := <-done:
		return err
	case <-time.After(cmp.Or(g.Linger, 400*time.Millisecond)):
	}
	dispose, hung := c.conn.Load().revoke(), &Hung[L]{label, began}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.hung = append(g.hung, hung)
	go func() {
		<-done
		dispose()
		if conn := c.conn.Load(); conn != nil { // acquired after the call was abandoned
			conn.Release()
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		g.hung = slices.DeleteFunc(g.hung, func(h *Hung[L]) bool { return h == hung })
	}()
	return ErrAbandoned
}

// Hung returns the abandoned calls that still run, in the order in which they were abandoned.
func (g *Guard[L]) Hung() []*Hung[L] {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.hung)
}

// DescribeHung summarizes calls for a health report. It is empty if there are none.
func DescribeHung[L any](calls []*Hung[L]) string {
	if len(calls) == 0 {
		return ""
	}
	return fmt.Sprintf("%d handlers ignore the end of their context and still run; the first, for %v, has run since %s",
		len(calls), calls[0].Label, calls[0].Since.UTC().Format(time.RFC3339))
}

// call is the context of a guarded call. It behaves like [context.WithTimeout], except that its timeout can be paused.
type call struct {
	context.Context
	parent context.Context
	cancel context.CancelCauseFunc
	timer  *time.Timer
	conn   atomic.Pointer[Conn]

	mu       sync.Mutex
	deadline time.Time
}

func (c *call) run(f func(context.Context) error, done chan<- error) {
	err := ErrGoexit
	defer func() {
		if value := recover(); value != nil {
			err = &PanicError{safetext.DescribePanic(value), safetext.PanicStack()}
		}
		if context.Cause(c.Context) == ErrYield {
			err = ErrYield
		}
		done <- err
	}()
	growStack(0)
	err = f(c)
}

// growStack grows the stack of a new goroutine to the size that a handler and its middleware need. One copy of an empty
// stack costs far less than several copies of a deep one.
//
//go:noinline
func growStack(i int) byte {
	var frame [20 << 10]byte
	frame[i] = 1
	return frame[len(frame)-1-i]
}

type callKey struct{}

func callOf(ctx context.Context) *call {
	c, _ := ctx.Value(callKey{}).(*call)
	return c
}

// Value bypasses the embedded context, so that derived contexts take their error from Err.
func (c *call) Value(key any) any {
	if key == (callKey{}) {
		return c
	}
	return c.parent.Value(key)
}

// AfterFunc lets package context derive contexts from c without starting a goroutine for each.
func (c *call) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(c.Context, f) }

func (c *call) Err() error {
	err := c.Context.Err()
	if err != nil && context.Cause(c.Context) == context.DeadlineExceeded {
		return context.DeadlineExceeded
	}
	return err
}

func (c *call) Deadline() (time.Time, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if outer, ok := c.parent.Deadline(); ok && outer.Before(c.deadline) {
		return outer, true
	}
	return c.deadline, true
}

// PauseTimeout stops the clock of the guarded call of ctx, if any, until resume is called.
func PauseTimeout(ctx context.Context) (resume func()) {
	c, paused := callOf(ctx), time.Now()
	if c == nil || !c.timer.Stop() {
		return func() {}
	}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.deadline = c.deadline.Add(time.Since(paused))
		c.timer.Reset(time.Until(c.deadline))
	}
}
