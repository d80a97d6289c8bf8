package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const rangeCheckInterval = time.Minute

const keysNotRemoved = "daybook: removing expired idempotency keys failed"

// Run performs the store's background work until ctx ends, and then returns nil. It exchanges notifications of appends
// with other processes, adds table partitions in advance, removes expired idempotency keys, and logs transactions that
// hold back the safe head. It logs database outages and retries until they end. It reports the process, and how its
// appends and loads end, to `daybook status`.
//
// Run listens on one connection outside the pool, unless [Config.TransactionPooler] is set.
func (s *Store) Run(ctx context.Context) error {
	reporter, leave := s.reporter(ctx)
	defer leave()
	s.running.Store(true)
	defer s.running.Store(false)
	defer s.appends.AddTo(reporter)()
	g, ctx := errgroup.WithContext(ctx)
	if !s.cfg.TransactionPooler {
		g.Go(func() error { return s.listen(ctx) })
	}
	g.Go(func() error { return s.notifyOthers(ctx) })
	g.Go(func() error { return s.watchHead(ctx, maxHeadHold, maxHeadHold) })
	maintain := func(name string, every time.Duration, task func(context.Context) error, failed, recovered string) {
		do := func(ctx context.Context) error {
			defer s.stagger()()
			return task(ctx)
		}
		g.Go(func() error {
			service.Periodic{
				Every: every, Logger: s.cfg.Logger, Failed: failed, Recovered: recovered, Critical: true, Do: do, Reporter: reporter, Name: name,
			}.Run(ctx)
			return nil
		})
	}
	maintain("table partitions", rangeCheckInterval, s.EnsureRanges, "daybook: adding table partitions failed", "daybook: adding table partitions works again")
	maintain("idempotency keys", s.rotationInterval(), s.rotateOutcomes, keysNotRemoved, "daybook: removing expired idempotency keys works again")
	return g.Wait()
}

func (s *Store) reporter(ctx context.Context) (r *report.Reporter, leave func()) {
	return service.Reporter(ctx, s.cfg.Schema, s.pool.Pool)
}

// stagger waits for the running maintenance task, so that an idle store needs one connection. It gives up after ten
// seconds: a task that waits for a lock must not stop the others.
func (s *Store) stagger() (done func()) {
	select {
	case s.maintaining <- struct{}{}:
		return func() { <-s.maintaining }
	case <-time.After(10 * time.Second):
		return func() {}
	}
}

// inBackground starts task unless it is running, and logs its failure.
func (s *Store) inBackground(running *atomic.Bool, task func(context.Context) error, failed string) {
	if !running.CompareAndSwap(false, true) {
		return
	}
	go func() {
		defer running.Store(false)
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := task(ctx); err != nil {
			s.cfg.Logger.Error(failed, "error", err)
		}
	}()
}

// watchHead logs when a transaction has held back the safe head for longer than maxHold, and when it stops. The log
// explains why projections made no progress in that time.
func (s *Store) watchHead(ctx context.Context, every, maxHold time.Duration) error {
	var logged *Blocker
	for backoff.Sleep(ctx, every) {
		done := s.stagger()
		b, held, err := s.Blocker(ctx)
		done()
		if err != nil {
			continue // Other tasks log the outage.
		}
		held = held && b.Age > maxHold
		if logged != nil && (!held || b.PID != logged.PID || b.Prepared != logged.Prepared || b.Above != logged.Above) {
			s.cfg.Logger.Info("daybook: the safe head is no longer held back", "process", logged.PID, "prepared", logged.Prepared)
			logged = nil
		}
		if held && logged == nil {
			logged = &b
			s.cfg.Logger.Warn("daybook: a transaction holds back the safe head; readers are blocked until it ends", "reason", b.String(),
				"process", b.PID, "application", b.Application, "age", b.Age)
		}
	}
	return nil
}

// notifyInterval is the shortest time between two notifications from one process. The first notification after a pause
// is sent immediately. NOTIFY takes a global lock at commit, so it is never part of an append's transaction.
const notifyInterval = 5 * time.Millisecond

// Wake tells readers that something was committed. It wakes readers in this process immediately, and those in other
// processes by a notification. Appends call it automatically. Call it after committing a transaction that only used
// outbox.Enqueue or commands.Enqueue.
func (s *Store) Wake() {
	s.tail.AnnounceCommit()
	s.wakeReaders()
}

func (s *Store) wakeReaders() {
	s.wake.Broadcast()
	s.notifySoon()
}

// notifySoon asks for a notification to other processes.
func (s *Store) notifySoon() {
	select {
	case s.notify <- struct{}{}:
	default: // one is pending already
	}
}

// announceAppend wakes readers after a commit, and adds table partitions if the last position written is near their
// end. If plans lists the commit's appends, consumers that select none of their events may sleep on.
func (s *Store) announceAppend(last int64, plans ...*plan) {
	if len(plans) == 0 || slices.ContainsFunc(plans, s.needsCaller) || s.tail.FollowsAny(s.cfg.Routes) { // hooks may add messages to any topic
		s.tail.AnnounceCommit()
	} else {
		for _, p := range plans {
			s.tail.AnnounceEvents(p.last, p.writes)
		}
	}
	s.wakeReaders()
	if s.ranges.low(last) {
		s.ensureRangesSoon()
	}
}

// notifyOthers sends pending notifications until ctx ends.
func (s *Store) notifyOthers(ctx context.Context) error {
	failing := false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.notify:
		}
		_, err := s.pool.Exec(ctx, s.sql.notify, s.id)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && !failing:
			failing = true
			s.cfg.Logger.Warn("daybook: sending notifications failed; readers in other processes fall back to polling", "error", err)
		case err == nil && failing:
			failing = false
			s.cfg.Logger.Info("daybook: sending notifications works again")
		}
		if !backoff.Sleep(ctx, notifyInterval) {
			return nil
		}
	}
}

// listen wakes this process's readers when another process appends. Notifications sent while it is disconnected are
// lost, so it also wakes them after each reconnection. Readers poll in the meantime.
func (s *Store) listen(ctx context.Context) error {
	delay := pollMin
	interrupted := false
	for ctx.Err() == nil {
		start := time.Now()
		err := s.listenOnce(ctx, func() {
			if interrupted {
				s.cfg.Logger.Info("daybook: listening for notifications again")
			}
			interrupted = false
		})
		s.listening.Store(false)
		if ctx.Err() != nil {
			return nil
		}
		if time.Since(start) > time.Minute {
			delay = pollMin
		}
		if err != nil && !interrupted {
			interrupted = true
			s.cfg.Logger.Warn("daybook: listening for notifications interrupted; polling until it is back", "error", err)
		}
		if !backoff.Sleep(ctx, delay) {
			return nil
		}
		delay = min(2*delay, 30*time.Second)
	}
	return nil
}

// listenOnce listens on one connection. It returns nil when the connection is healthy but should be replaced.
func (s *Store) listenOnce(ctx context.Context, onListening func()) error {
	channel := expand(channelName, s.cfg.Schema)
	cfg := s.pool.Config()
	pgsql.Configure(cfg, func(c *pgx.ConnConfig) {
		c.BuildContextWatcherHandler = pgsql.InterruptAtOnce // a cancel request does not end the wait for a notification
		appHandler := c.OnNotification
		c.OnNotification = func(conn *pgconn.PgConn, note *pgconn.Notification) {
			switch {
			case note.Channel == channel && note.Payload != s.id: // This Store has already woken readers for its own appends.
				s.tail.AnnounceRemote()
				s.wake.Broadcast()
			case note.Channel != channel && appHandler != nil:
				appHandler(conn, note)
			}
		}
	})
	return pgsql.WithConn(ctx, cfg, func(conn *pgx.Conn) error { return s.receive(ctx, conn, onListening) })
}

// receive reads from conn, whose OnNotification handles the notifications.
func (s *Store) receive(ctx context.Context, conn *pgx.Conn, onListening func()) error {
	if _, err := conn.Exec(ctx, expand(listenSQL, s.cfg.Schema)); err != nil {
		return err
	}
	onListening()
	s.listening.Store(true)
	s.wake.Broadcast()
	for {
		// A connection can die without an error, so ping it periodically.
		err := pgsql.WaitForNotification(ctx, conn.PgConn())
		switch {
		case err == nil:
		case ctx.Err() != nil:
			return ctx.Err()
		case !errors.Is(err, context.DeadlineExceeded):
			return err
		case conn.IsClosed():
			return fmt.Errorf("postgres: connection closed while waiting: %w", err)
		case pgsql.ReadOnly(conn): // the writers may have moved to another server
			return nil
		default:
			if err := conn.Ping(ctx); err != nil {
				return err
			}
		}
	}
}

const (
	channelName = "daybook_{tag}"
	listenSQL   = `LISTEN "` + channelName + `"`
	// A notification is only a hint, so its commit does not wait for a WAL flush, which would delay the next append.
	notifySQL = `SELECT set_config('synchronous_commit', 'off', true), pg_notify('` + channelName + `', $1)`
)
