package pgstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/migrator"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

// standbyCheckInterval is how often a busy store looks for a standby.
const standbyCheckInterval = 5 * time.Second

// listenWhileNeeded listens only while something in this process needs notifications, because PostgreSQL wakes every
// listening session for each of them. Token reads and watchers need none: they send demands, and poll.
func (s *Store) listenWhileNeeded(ctx context.Context) error {
	need := &s.tail.Demands.Need
	if s.pool.Config().ConnConfig.OnNotification != nil { // the application gets its own notifications on this connection too
		defer need.Hold()()
	}
	need.While(ctx, s.listen)
	return nil
}

// isPolling reports whether the store lacks notifications that it needs, or sends none.
func (s *Store) isPolling() bool {
	return !s.tail.Demands.Listening() && (s.tail.Demands.Need.Lasts() > 0 || !s.running.Load())
}

// listen wakes this process's readers when another process appends. Notifications sent while it is disconnected are
// lost, so it also wakes them after each reconnection. Readers poll in the meantime.
func (s *Store) listen(ctx context.Context) {
	delay := pollMin
	interrupted := false
	// An outage ends the workers' terms. The store still reconnects, so that it can report the recovery.
	release := func() {}
	defer func() { release() }()
	for ctx.Err() == nil {
		start := time.Now()
		err := s.listenOnce(ctx, func() {
			if interrupted {
				s.cfg.Logger.Info("daybook: listening for notifications again")
			}
			interrupted = false
			release()
		})
		s.tail.Demands.SetListening(false)
		if ctx.Err() != nil {
			return
		}
		if time.Since(start) > time.Minute {
			delay = pollMin
		}
		if err != nil && !interrupted {
			interrupted = true
			release = s.tail.Demands.Need.Hold()
			s.cfg.Logger.Warn("daybook: listening for notifications interrupted; polling until it is back", "error", err)
		}
		if !backoff.Sleep(ctx, delay) {
			return
		}
		delay = min(2*delay, 30*time.Second)
	}
}

// listenOnce listens on one connection. It returns nil when the connection is healthy but should be replaced.
func (s *Store) listenOnce(ctx context.Context, onListening func()) error {
	hints, demands := s.channels()
	cfg := s.pool.Config()
	pgsql.Configure(cfg, func(c *pgx.ConnConfig) {
		c.BuildContextWatcherHandler = pgsql.InterruptAtOnce // a cancel request does not end the wait for a notification
		appHandler := c.OnNotification
		c.OnNotification = func(conn *pgconn.PgConn, note *pgconn.Notification) {
			switch {
			case note.Channel == hints:
				s.receiveHint(note.Payload)
			case note.Channel == demands:
				s.tail.Demands.Receive(note.Payload)
			case appHandler != nil:
				appHandler(conn, note)
			}
		}
	})
	return pgsql.WithConn(ctx, cfg, func(conn *pgx.Conn) error { return s.receive(ctx, conn, onListening) })
}

// receive reads from conn, whose OnNotification handles the notifications.
func (s *Store) receive(ctx context.Context, conn *pgx.Conn, onListening func()) error {
	if _, err := conn.Exec(ctx, s.listenSQL()); err != nil {
		return err
	}
	onListening()
	s.tail.Demands.SetListening(true)
	s.wakeReaders(logtail.Hint{Unknown: true})
	var checkedAt time.Time
	for canCheck := true; ; {
		// A connection can die without an error, so ping it periodically.
		err := pgsql.WaitForNotification(ctx, conn.PgConn())
		switch {
		case err == nil:
			if canCheck && time.Since(checkedAt) >= standbyCheckInterval {
				exists, err := s.hasStandby(ctx, conn)
				canCheck = err == nil
				s.tail.Demands.SetStandby(exists || !canCheck) // assume one if the server does not say
				checkedAt = time.Now()
			}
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

func (s *Store) channels() (hints, demands string) {
	return migrator.Expand(hintChannel, s.cfg.Schema), demand.Channel(s.cfg.Schema)
}

func (s *Store) listenSQL() string {
	hints, demands := s.channels()
	return fmt.Sprintf("LISTEN %s; LISTEN %s", pgsql.Quote(hints), pgsql.Quote(demands))
}

// physicalSendersSQL selects the WAL senders that belong to no database, as every logical one does. Any role may see that.
const physicalSendersSQL = `SELECT FROM pg_stat_get_wal_senders() w, pg_stat_get_activity(w.pid) a WHERE a.datid IS NULL`

// hasStandby reports whether the server has a physical WAL sender. Views cannot be read on a logical replica.
func (s *Store) hasStandby(ctx context.Context, conn *pgx.Conn) (bool, error) {
	// LISTEN is repeated, because operators know the session by its last query.
	tag, err := conn.Exec(ctx, s.listenSQL()+"; SELECT FROM pg_stat_get_wal_senders()")
	if err == nil && tag.RowsAffected() > 0 { // only now, because some servers deny access to the sessions
		tag, err = conn.Exec(ctx, s.listenSQL()+"; "+physicalSendersSQL)
	}
	return tag.RowsAffected() > 0, err
}
