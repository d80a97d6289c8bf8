package pgsql

import (
	"cmp"
	"context"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

const (
	// A watchdog looks at its connections ticksPerLease times per lease, at intervals between minTick and maxTick.
	ticksPerLease = 10
	minTick       = 150 * time.Millisecond
	maxTick       = time.Second
	// patienceTicks is how long a connection may wait for the server before each probe.
	patienceTicks = 3
	// minConnectTimeout is the time for a connection attempt or a probe under a short lease.
	minConnectTimeout = 5 * time.Second
	// shutdownPoll is how often a running probe checks whether the last connection has closed.
	shutdownPoll = 50 * time.Millisecond
	// maxUnprobed is how long a closed connection is remembered while no probe succeeds.
	maxUnprobed = time.Minute
)

// Watchdog ends connections that have gone silent, as they do when a proxy or a firewall drops them without closing
// them. The zero value is ready, and it is safe for concurrent use.
//
// A fixed deadline would either be longer than a lease or interrupt long statements. So when a connection has waited for
// a third of a lease, the watchdog asks the server, on a new connection, whether it is working on the statement. If it
// is, the wait continues. If it twice is not, the watchdog terminates the session, which frees its locks, and the
// statement fails as an outage. It also replaces the other connections of its pools, which are probably silent too.
//
// It opens one connection at a time, and needs no shutdown: its timer ends with the last watched connection.
type Watchdog struct {
	tick atomic.Int64 // 0 means maxTick

	mu      sync.Mutex
	conns   []*watchedConn
	ticking bool // inspect is running or scheduled
}

// Limit makes the watchdog end a silent connection in about half of lease. The shortest lease applies, and at most 10 s.
// A lease of 0 has no effect.
func (d *Watchdog) Limit(lease time.Duration) {
	if lease == 0 {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.tick.Store(int64(min(d.interval(), max(lease/ticksPerLease, minTick))))
}

func (d *Watchdog) interval() time.Duration { return cmp.Or(time.Duration(d.tick.Load()), maxTick) }

func (d *Watchdog) connectTimeout() time.Duration {
	return max(ticksPerLease*d.interval(), minConnectTimeout)
}

func (d *Watchdog) isConnected() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.ContainsFunc(d.conns, (*watchedConn).isOpen)
}

// Watch watches the connections that are opened with cfg or a copy of it. If several watchdogs watch a configuration,
// the first applies. The existing hooks of cfg stay in effect.
func (d *Watchdog) Watch(cfg *pgxpool.Config) {
	unwatched := cfg.Copy()
	Configure(cfg, func(c *pgx.ConnConfig) {
		// An attempt that goes silent holds a place in its pool. The first attempt may have to wait for a server to start.
		if unwatched.ConnConfig.ConnectTimeout == 0 && d.isConnected() {
			c.ConnectTimeout = min(cmp.Or(c.ConnectTimeout, d.connectTimeout()), d.connectTimeout())
		}
		var watched *watchedConn // of the latest attempt; pgx tries one host after the other
		began, build, next := time.Now(), c.BuildFrontend, c.AfterConnect
		c.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
			watched = &watchedConn{r: r, w: w, dog: d, config: unwatched, user: c.User, dialed: began}
			return build(watched, watched)
		}
		c.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
			if next != nil {
				if err := next(ctx, conn); err != nil {
					return err
				}
			}
			if watchedOf(conn) == nil {
				d.add(watched, conn)
			}
			return nil
		}
	})
}

func (d *Watchdog) add(c *watchedConn, conn *pgconn.PgConn) {
	c.conn = conn
	c.connected = time.Now()
	conn.CustomData()[watchedKey] = c
	d.mu.Lock()
	defer d.mu.Unlock()
	d.conns = append(d.conns, c)
	if !d.ticking {
		d.ticking = true
		time.AfterFunc(d.interval(), d.inspect)
	}
}

// inspect runs once per tick, for as long as a connection is open.
func (d *Watchdog) inspect() {
	if suspects := d.suspects(); len(suspects) > 0 && d.isConnected() {
		d.examine(suspects)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ticking = slices.ContainsFunc(d.conns, (*watchedConn).isOpen)
	if d.ticking {
		time.AfterFunc(d.interval(), d.inspect)
	}
}

func (d *Watchdog) forget(c *watchedConn) {
	d.conns = slices.DeleteFunc(d.conns, func(other *watchedConn) bool { return other == c })
}

// suspect is a connection that is due for a probe.
type suspect struct {
	*watchedConn
	seen wait
}

// suspects returns the connections that have waited too long, and the closed ones that are not forgotten.
func (d *Watchdog) suspects() (due []suspect) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.conns = slices.DeleteFunc(d.conns, (*watchedConn).hasEnded)
	now := time.Now()
	for _, c := range d.conns {
		transfers := c.transfers.Load()
		if transfers != c.wait.transfers || c.isOpen() && !c.isWaiting() || c.wait.since.IsZero() {
			c.wait = wait{transfers: transfers, since: now, probeAt: now.Add((patienceTicks-1)*d.interval() + c.uploadTime())}
		} else if !now.Before(c.wait.probeAt) {
			due = append(due, suspect{c, c.wait})
		}
	}
	return due
}

// examine probes the suspects and ends those that are silent. Without an answer it ends none: the server may only be
// refusing new connections, and until it accepts one, a retry could not succeed either.
func (d *Watchdog) examine(suspects []suspect) {
	ctx, cancel := context.WithTimeout(context.Background(), d.connectTimeout())
	defer cancel()
	go func() { // a probe does not outlast the pools
		defer cancel()
		for backoff.Sleep(ctx, shutdownPoll) && d.isConnected() {
		}
	}()
	p, err := openProbe(ctx, suspects[0].config)
	if err != nil {
		d.postpone(suspects)
		return
	}
	defer p.close()
	for _, s := range suspects {
		state, err := p.sessionState(ctx, s, d.interval())
		if err != nil {
			d.postpone(suspects)
			return
		}
		silent, resets := d.judge(s, state)
		if !silent {
			continue
		}
		for _, reset := range resets {
			reset()
		}
		if state == sessionIdle { // first, so that the retry finds the locks free
			p.terminate(ctx, s)
		}
		s.cut()
	}
}

func (d *Watchdog) postpone(suspects []suspect) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, s := range suspects {
		s.wait.probeAt = time.Now().Add(patienceTicks * d.interval())
		if !s.isOpen() && time.Since(s.wait.since) > maxUnprobed {
			d.forget(s.watchedConn)
		}
	}
}

// judge records the result of a probe. If s is silent, it also returns the functions that replace the other connections.
func (d *Watchdog) judge(s suspect, state sessionState) (silent bool, resets []func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if s.wait.firstProbe.IsZero() {
		s.wait.firstProbe = time.Now()
	}
	switch {
	case !s.isOpen() && state == sessionUnknown:
		d.forget(s.watchedConn)
		return false, nil
	case state == sessionWorking:
		s.wait.doubted = false
		s.wait.probeAt = time.Now().Add(patienceTicks * d.interval())
		return false, nil
	case s.transfers.Load() != s.seen.transfers:
		return false, nil
	case !s.wait.doubted: // the answer may be on its way
		s.wait.doubted = true
		return false, nil
	}
	d.forget(s.watchedConn)
	if s.distrusted { // the others have been replaced already
		return true, nil
	}
	for _, c := range d.conns {
		c.distrusted = true
		if reset := c.reset.Load(); reset != nil && c.isOpen() {
			resets = append(resets, *reset)
		}
	}
	return true, resets
}
