package postgres

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// notifyInterval is the shortest time between two notifications from one process. The first notification after a pause
// is sent immediately. NOTIFY takes a global lock at commit, so it is never part of an append's transaction.
const notifyInterval = 5 * time.Millisecond

// signal wakes all waiters on each broadcast. The zero value is ready to use.
type signal struct {
	mu    sync.Mutex
	count uint64 // of broadcasts
	ch    chan struct{}
}

// generation returns the number of broadcasts so far. A reader notes it before reading, so that it misses no broadcast
// between reading and waiting.
func (s *signal) generation() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.count
}

// after returns a channel that is closed once there have been more than count broadcasts.
func (s *signal) after(count uint64) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.count > count {
		return closedChan
	}
	if s.ch == nil {
		s.ch = make(chan struct{})
	}
	return s.ch
}

func (s *signal) broadcast() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count++
	if s.ch != nil {
		close(s.ch)
		s.ch = nil
	}
}

var closedChan = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// Wake tells readers that something was committed. It wakes readers in this process immediately, and those in other
// processes by a notification. [Store.Append] calls it automatically. Call it after committing a transaction that used
// [Store.WithTx] or outbox.Enqueue.
func (s *Store) Wake() {
	s.wake.broadcast()
	select {
	case s.notify <- struct{}{}:
	default: // one is pending already
	}
}

// announceAppend wakes readers after a commit, and adds table partitions if the last position written is near their
// end.
func (s *Store) announceAppend(last int64) {
	s.Wake()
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
		appHandler := c.OnNotification
		c.OnNotification = func(conn *pgconn.PgConn, note *pgconn.Notification) {
			switch {
			case note.Channel == channel && note.Payload != s.id: // This Store has already woken readers for its own appends.
				s.wake.broadcast()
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
	s.wake.broadcast()
	for {
		// A connection can die without an error, so ping it periodically.
		wait, cancel := context.WithTimeout(ctx, time.Minute)
		err := conn.PgConn().WaitForNotification(wait)
		cancel()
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
