package blocking

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Impatience is how long a statement on a [Spare] waits for a lock.
const Impatience = 50 * time.Millisecond

// lookTimeout limits one look of [Observer.Watch], with its connection.
const lookTimeout = 5 * time.Second

var errSpareTaken = errors.New("the spare connection is in use")

// Spare is one connection beside a pool, all of whose connections may be waiting for a lock.
type Spare struct {
	*pgxpool.Pool
	// Impatient reports that its statements give up a lock after [Impatience]. Behind a pooler they do not, because other
	// clients would inherit the setting.
	Impatient bool

	observer *Observer
}

// OpenSpare connects with the settings of a pool. An Observer has at most one Spare at a time. The caller closes it.
func (o *Observer) OpenSpare(ctx context.Context, like *pgxpool.Config) (*Spare, error) {
	if !o.spare.TryLock() {
		return nil, errSpareTaken
	}
	cfg := like.Copy()
	cfg.MaxConns = 1
	cfg.MinConns = 0
	cfg.MinIdleConns = 0
	if cfg.ConnConfig.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement {
		cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe // the URL may lead through a pooler
	}
	pgsql.AfterConnect(cfg, func(ctx context.Context, conn *pgx.Conn) error {
		// A pooler announces its own process ID instead of the backend's.
		_, err := conn.Exec(ctx, fmt.Sprintf("SELECT set_config('lock_timeout', '%s', false) WHERE pg_backend_pid() = %d", Impatience, conn.PgConn().PID()))
		return err
	})
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		o.spare.Unlock()
		return nil, err
	}
	s := &Spare{Pool: pool, observer: o}
	if err := pool.QueryRow(ctx, "SELECT current_setting('lock_timeout') = $1", Impatience.String()).Scan(&s.Impatient); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// Close closes the connection.
func (s *Spare) Close() {
	s.Pool.Close()
	s.observer.spare.Unlock()
}

// Watch looks on a [Spare] until stop is called, and passes each result to see. It begins after [Lasting], so that quick
// work costs no connection.
func (o *Observer) Watch(ctx context.Context, like *pgxpool.Config, schema string, see func(Scene, error)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		var spare *Spare
		for pause := Lasting; backoff.Sleep(ctx, pause); pause = time.Second {
			var scene Scene
			var err error
			bounded, release := context.WithTimeout(ctx, lookTimeout)
			if spare == nil {
				spare, err = o.OpenSpare(bounded, like)
			}
			if err == nil {
				scene, err = o.Look(bounded, spare, schema)
			}
			release()
			if ctx.Err() == nil {
				see(scene, err)
			}
		}
		if spare != nil {
			spare.Close()
		}
	}()
	return func() {
		cancel()
		<-done
	}
}
