package service_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/service"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func noSetup(context.Context, *pgxpool.Pool) error { return nil }

func open(t *testing.T, user *pgxpool.Pool, n int) *service.Pool {
	pool, err := service.Open(user, user.Config(), n)
	livetest.Check(t, err)
	t.Cleanup(pool.Close)
	return pool
}

// poolOf returns the pool that a component made from user gets.
func poolOf(ctx context.Context, t *testing.T, user *pgxpool.Pool) (got *service.Pool) {
	livetest.Check(t, new(service.Lifecycle).Run(ctx, "test", user, noSetup, func(p *service.Pool) error {
		got = p
		return nil
	}))
	return got
}

func TestComponentsShareOnePoolUntilTheLastEnds(t *testing.T) {
	t.Parallel()
	ctx, user := t.Context(), pgtest.New(t)
	app, otherUser := open(t, user, 4), livetest.Connect(t, user.Config())
	var life service.Lifecycle
	var shared *service.Pool
	livetest.Check(t, life.Run(ctx, "test", user, noSetup, func(p *service.Pool) error {
		if shared = p; poolOf(ctx, t, user) != p || poolOf(ctx, t, otherUser) == p {
			t.Error("components must share a pool exactly if they share a user pool")
		}
		if ctx := service.WithPool(ctx, app); poolOf(ctx, t, user) != app || poolOf(ctx, t, otherUser) == app {
			t.Error("WithPool must apply to the components of its user pool only")
		}
		if err := life.Run(ctx, "test", user, noSetup, nil); err == nil || !life.Running() {
			t.Errorf("second Run: got %v, want an error that leaves the first running", err)
		}
		return p.Work.Ping(ctx)
	}))
	livetest.Eventually(t, "the shared pool is closed", func() bool { return shared.Work.Ping(ctx) != nil })
	livetest.Check(t, app.Work.Ping(ctx))
}

func TestSetupIsRetriedOnlyDuringAnOutage(t *testing.T) {
	t.Parallel()
	user := pgtest.New(t)
	synctest.Test(t, func(t *testing.T) {
		outage, missing, worked := &pgconn.PgError{Code: "57P03"}, errors.New("not installed"), errors.New("worked")
		for last, want := range map[error]error{nil: worked, missing: missing, outage: nil} {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			calls := 0
			err := new(service.Lifecycle).Run(ctx, "test", user, func(context.Context, *pgxpool.Pool) error {
				if calls++; calls < 20 {
					return outage
				}
				return last
			}, func(*service.Pool) error { return worked })
			cancel()
			if err != want {
				t.Errorf("setup ending in %v: got %v, want %v", last, err, want)
			}
		}
	})
}

func TestWaitingForAConnectionDoesNotUseTheTimeout(t *testing.T) {
	t.Parallel()
	user := pgtest.New(t)
	synctest.Test(t, func(t *testing.T) {
		pool := open(t, user, service.MinConns)
		held, err := pool.Acquire(t.Context())
		livetest.Check(t, err)
		time.AfterFunc(time.Minute, held.Release)
		livetest.Check(t, pool.Work.Ping(t.Context()))
		want := time.Now().Add(time.Minute + time.Second)
		err = new(service.Guard[int]).Call(t.Context(), 0, time.Second, func(ctx context.Context) error {
			conn, err := pool.Acquire(ctx)
			if err != nil {
				return fmt.Errorf("acquire: %v", err)
			}
			defer conn.Release()
			derived, cancel := context.WithCancel(ctx)
			defer cancel()
			<-derived.Done()
			if deadline, _ := ctx.Deadline(); !deadline.Equal(want) || !time.Now().Equal(want) || context.Cause(ctx) != context.DeadlineExceeded {
				t.Errorf("ended at %v with deadline %v and cause %v, want %v", time.Now(), deadline, context.Cause(ctx), want)
			}
			return derived.Err()
		})
		if err != context.DeadlineExceeded {
			t.Errorf("got %v, want the timeout", err)
		}
		if n := pool.Work.Stat().TotalConns(); n != 0 {
			t.Errorf("%d connections are open after an idle minute, want 0", n)
		}
	})
}

func TestAbandonedCallLosesItsConnectionAndLocks(t *testing.T) {
	t.Parallel()
	pool := open(t, pgtest.New(t), service.MinConns)
	guard := service.Guard[string]{Linger: time.Millisecond}
	finish := make(chan struct{})
	for range 3 {
		ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
		err := guard.Call(ctx, "stuck", time.Hour, func(ctx context.Context) error {
			conn, err := pool.Acquire(ctx)
			if err != nil {
				return err
			}
			defer conn.Release()
			if _, err := conn.Exec(ctx, "BEGIN; SELECT pg_advisory_xact_lock(1)"); err != nil {
				return err
			}
			cancel()
			<-finish
			if _, err := conn.Exec(t.Context(), "COMMIT"); err == nil {
				t.Error("an abandoned call committed")
			}
			return nil
		})
		cancel()
		if err != service.ErrAbandoned {
			t.Errorf("got %v, want ErrAbandoned", err)
		}
	}
	if text := service.DescribeHung(guard.Hung()); !strings.HasPrefix(text, "3 handlers") || !strings.Contains(text, "stuck") {
		t.Errorf("got report %q, want three handlers and their label", text)
	}
	close(finish)
	livetest.Eventually(t, "the abandoned calls return", func() bool { return len(guard.Hung()) == 0 })
}

func TestGuardReportsPanicAndGoexit(t *testing.T) {
	var guard service.Guard[int]
	err := guard.Call(t.Context(), 0, time.Hour, func(context.Context) error { panic("card number") })
	if p, ok := errors.AsType[*service.PanicError](err); !ok || p.Kind != "string" || !strings.Contains(p.Stack, t.Name()) {
		t.Errorf("got %#v, want a PanicError with the value's type and the stack", err)
	}
	if err := guard.Call(t.Context(), 0, time.Hour, func(context.Context) error { runtime.Goexit(); return nil }); err != service.ErrGoexit {
		t.Errorf("got %v, want ErrGoexit", err)
	}
}

func TestPeriodicLogsOnlyChanges(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var lines livetest.LogBuffer
	busy := errors.New("busy")
	results := []error{nil, busy, busy, nil, nil}
	service.Periodic{Logger: lines.Logger(), Failed: "failed", Recovered: "recovered", Do: func(context.Context) (err error) {
		if len(results) == 0 {
			cancel()
			return ctx.Err()
		}
		err, results = results[0], results[1:]
		return err
	}}.Run(ctx)
	if log := lines.String(); strings.Count(log, "failed") != 1 || strings.Count(log, "recovered") != 1 {
		t.Errorf("got log %q, want one failure and one recovery", log)
	}
}
