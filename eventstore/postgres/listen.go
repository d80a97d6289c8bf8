package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

// standbyCheckInterval is how often a busy store looks for a standby.
const standbyCheckInterval = 5 * time.Second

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
		s.tail.Demands.SetListening(false)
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
	commits, hints, demands := s.channels()
	var hinted string // the sender of the last hint
	cfg := s.pool.Config()
	pgsql.Configure(cfg, func(c *pgx.ConnConfig) {
		c.BuildContextWatcherHandler = pgsql.InterruptAtOnce // a cancel request does not end the wait for a notification
		appHandler := c.OnNotification
		c.OnNotification = func(conn *pgconn.PgConn, note *pgconn.Notification) {
			switch {
			case note.Channel == hints:
				hinted = s.receiveHint(note.Payload)
			case note.Channel == commits:
				if hinted == "" || hinted != note.Payload {
					s.receiveBare()
				}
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
				canCheck = s.checkStandby(ctx, conn)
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

func (s *Store) channels() (commits, hints, demands string) {
	return expand(channelName, s.cfg.Schema), expand(hintChannel, s.cfg.Schema), demand.Channel(s.cfg.Schema)
}

func (s *Store) listenSQL() string {
	commits, hints, demands := s.channels()
	return fmt.Sprintf("LISTEN %s; LISTEN %s; LISTEN %s", pgsql.Quote(commits), pgsql.Quote(hints), pgsql.Quote(demands))
}

// checkStandby tells the workers whether the server has a standby. It assumes one if the server does not say, and then
// reports false.
func (s *Store) checkStandby(ctx context.Context, conn *pgx.Conn) (answered bool) {
	// LISTEN is repeated, because operators know the session by its last query.
	tag, err := conn.Exec(ctx, s.listenSQL()+"; SELECT FROM pg_stat_get_wal_senders()")
	s.tail.Demands.SetStandby(err != nil || tag.RowsAffected() > 0)
	return err == nil
}
