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

// notifyEvery is the shortest time between two notifications of one process. A notification takes a lock over the whole
// database at commit, so it is never part of an append: at once when idle, then at most this often.
const notifyEvery = 5 * time.Millisecond

// signal wakes everybody who waits, once for each broadcast. The zero value is ready.
type signal struct {
	mu    sync.Mutex
	count uint64 // of broadcasts
	ch    chan struct{}
}

// now returns the number of broadcasts so far: what a reader notes before it reads, so that none can fall between its
// reading and its waiting.
func (s *signal) now() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.count
}

// after returns a channel that is closed by the next broadcast beyond count: at once if there was one already.
func (s *signal) after(count uint64) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.count > count {
		return closed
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

var closed = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// Wake tells readers, in this process at once and in others by a notification, that something was committed. Append
// does so by itself; after an append with [Store.WithTx], or a message of outbox.Enqueue, the caller does, once he has
// committed.
func (s *Store) Wake() {
	s.wake.broadcast()
	select {
	case s.notify <- struct{}{}:
	default: // one is pending already
	}
}

// appended is called after each commit with the last position written.
func (s *Store) appended(last int64) {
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
			s.cfg.Logger.Warn("daybook: notifications cannot be sent; readers in other processes see events by polling", "error", err)
		case err == nil && failing:
			failing = false
			s.cfg.Logger.Info("daybook: notifications are sent again")
		}
		if !backoff.Sleep(ctx, notifyEvery) {
			return nil
		}
	}
}

// listen wakes readers of this process for what others append. After every (re)connection readers look once, since
// notifications in between are lost; while there is no connection they poll.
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
func (s *Store) listenOnce(ctx context.Context, begun func()) error {
	channel := expand(channelName, s.cfg.Schema)
	cfg := s.pool.Config()
	pgsql.Configure(cfg, func(c *pgx.ConnConfig) {
		theirs := c.OnNotification
		c.OnNotification = func(conn *pgconn.PgConn, note *pgconn.Notification) {
			switch {
			case note.Channel == channel && note.Payload != s.id: // an append of this Store has woken its readers
				s.wake.broadcast()
			case note.Channel != channel && theirs != nil:
				theirs(conn, note)
			}
		}
	})
	return pgsql.WithConn(ctx, cfg, func(conn *pgx.Conn) error { return s.receive(ctx, conn, begun) })
}

// receive reads from conn, whose OnNotification handles the notifications.
func (s *Store) receive(ctx context.Context, conn *pgx.Conn, begun func()) error {
	if _, err := conn.Exec(ctx, expand(listenSQL, s.cfg.Schema)); err != nil {
		return err
	}
	begun()
	s.listening.Store(true)
	s.wake.broadcast()
	for {
		// A connection that died silently gives no error; asking it now and then does.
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
	// A notification is a hint: its commit need not wait for the disk, which the next append is waiting for.
	notifySQL = `SELECT set_config('synchronous_commit', 'off', true), pg_notify('` + channelName + `', $1)`
)
