package pgsql

import (
	"context"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	// extraRoundTrips covers a short operation on a new connection: TLS, authentication and a few unprepared statements.
	extraRoundTrips = 20
	maxExtension    = 30 * time.Second
)

// Latency measures the round trips of connections, so that timeouts can allow for a slow or distant database. It sends
// nothing. The zero value is ready, and it is safe for concurrent use.
type Latency struct {
	next    atomic.Uint32
	samples [16]atomic.Int64 // the latest round trips; 0 if unused
}

// Watch measures the connections that are opened with cfg. The existing hooks of cfg stay in effect.
func (l *Latency) Watch(cfg *pgxpool.Config) {
	Configure(cfg, func(c *pgx.ConnConfig) {
		build := c.BuildFrontend
		c.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
			timed := &timedConn{r: r, w: w, latency: l, opened: time.Now()}
			return build(timed, timed)
		}
	})
}

// Extend adds the time of several round trips to a timeout that suits a nearby database. A nil Latency adds nothing.
func (l *Latency) Extend(timeout time.Duration) time.Duration {
	if l == nil {
		return timeout
	}
	samples := make([]int64, len(l.samples))
	for i := range samples {
		samples[i] = l.samples[i].Load()
	}
	if samples = slices.DeleteFunc(samples, func(d int64) bool { return d == 0 }); len(samples) == 0 {
		return timeout
	}
	slices.Sort(samples)
	roundTrip := time.Duration(samples[len(samples)/4]) // the slower ones include the work of their statements
	return timeout + min(extraRoundTrips*roundTrip, maxExtension)
}

// WithTimeout is [context.WithTimeout] with an extended timeout.
func (l *Latency) WithTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, l.Extend(timeout))
}

// WithConn calls f with a connection of pool. The wait for the connection and the call of f each get the full extended
// timeout. Interrupting a statement closes its connection, so f must not start with the remainder of a long wait.
func (l *Latency) WithConn(ctx context.Context, pool *pgxpool.Pool, timeout time.Duration, f func(context.Context, Conn) error) error {
	waiting, cancel := l.WithTimeout(ctx, timeout)
	defer cancel()
	return pool.AcquireFunc(waiting, func(conn *pgxpool.Conn) error {
		ctx, cancel := l.WithTimeout(ctx, timeout)
		defer cancel()
		return f(ctx, conn)
	})
}

// timedConn records the time from a request to the first byte of its answer. Reads and writes may overlap.
type timedConn struct {
	r       io.Reader
	w       io.Writer
	latency *Latency
	opened  time.Time
	sent    atomic.Int64 // since opened; 0 unless a request is unanswered
}

func (c *timedConn) Write(p []byte) (int, error) {
	c.sent.CompareAndSwap(0, int64(time.Since(c.opened)))
	return c.w.Write(p)
}

func (c *timedConn) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	if sent := c.sent.Swap(0); sent != 0 && n > 0 {
		l := c.latency
		l.samples[l.next.Add(1)%uint32(len(l.samples))].Store(int64(time.Since(c.opened)) - sent)
	}
	return n, err
}
