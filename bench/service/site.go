package service

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/bench/callers"
	"github.com/daybook-go/daybook/bench/statements"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/projection"
)

// smallCacheBytes holds about 200 accounts.
const smallCacheBytes = 200 * 700

// features are the differences from a default App.
type features struct {
	tenants                           int
	keys, personal, relay, smallCache bool
	// workflows adds nine views and three sagas. It needs personal.
	workflows bool
	// busyViews adds views of the postings, and idleViews adds views of the orders.
	busyViews, idleViews int
}

// site is a running App in its own database.
type site struct {
	features
	requests
	pool       *pgxpool.Pool
	app        *daybook.App
	accounts   *aggregate.Repository[int, posted]
	views      map[string]projection.View[string, int64]
	closers    []func() error
	statements statements.Counter
	broker     eventCounter
	calls      atomic.Int64 // of function steps
}

func newSite(f features) *site {
	return &site{features: f, views: map[string]projection.View[string, int64]{}}
}

// open creates the database on the server of admin, and starts the App. The caller closes s, also after an error.
func (s *site) open(ctx context.Context, admin *pgxpool.Pool, database string) (err error) {
	if _, err := admin.Exec(ctx, "CREATE DATABASE "+database); err != nil {
		return err
	}
	s.atEnd(func() error {
		_, err := admin.Exec(context.WithoutCancel(ctx), "DROP DATABASE "+database+" WITH (FORCE)")
		return err
	})
	settings := admin.Config()
	settings.ConnConfig.Database = database
	settings.ConnConfig.Tracer = &s.statements
	s.pool, err = pgxpool.NewWithConfig(ctx, settings)
	if err != nil {
		return err
	}
	s.atEnd(func() error { s.pool.Close(); return nil })

	var cfg daybook.Config
	if s.personal {
		cfg.Privacy.KMS, err = s.newKeyset()
		if err != nil {
			return err
		}
	}
	return s.start(ctx, cfg, true)
}

// start runs the App on s.pool. The first App of a database also migrates it and adds the tenants.
func (s *site) start(ctx context.Context, cfg daybook.Config, first bool) error {
	cfg.Tenants = s.tenants > 0
	cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	s.app = daybook.New(s.pool, cfg)
	s.atEnd(func() error { s.app.Close(); return nil })
	s.register()
	if first {
		if err := s.install(ctx); err != nil {
			return err
		}
	}
	running, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- s.app.Run(running) }()
	s.atEnd(func() error { stop(); return <-ended })
	return s.app.WaitIdle(ctx)
}

func (s *site) install(ctx context.Context) error {
	err := s.app.Migrate(ctx)
	for n := 0; n < s.tenants && err == nil; n++ {
		err = s.app.Tenants().Add(ctx, s.tenant(n))
	}
	return err
}

func (s *site) newKeyset() (privacy.KMS, error) {
	dir, err := os.MkdirTemp("", "daybook-keys")
	if err != nil {
		return nil, err
	}
	s.atEnd(func() error { return os.RemoveAll(dir) })
	path := filepath.Join(dir, "keyset.json")
	return privacy.LocalKeyset(path), privacy.AddLocalKey(path)
}

func (s *site) atEnd(f func() error) { s.closers = append(s.closers, f) }

func (s *site) close() (err error) {
	for _, f := range slices.Backward(s.closers) {
		err = errors.Join(err, f())
	}
	return err
}

func (f features) tenant(owner int) string { return "t" + strconv.Itoa(owner%f.tenants) }

// as returns the context of an owner's tenant.
func (s *site) as(ctx context.Context, owner int) context.Context {
	if s.tenants == 0 {
		return ctx
	}
	return daybook.WithTenant(ctx, s.tenant(owner))
}

func (s *site) send(ctx context.Context, r request) (bus.Reply, error) {
	if c, ok := r.command.(signUp); ok && s.personal {
		r.command = signUpPrivately(c)
	}
	if s.keys {
		return s.app.Send(s.as(ctx, r.owner), r.id, r.command, bus.WithKey(r.key))
	}
	return s.app.Send(s.as(ctx, r.owner), r.id, r.command)
}

// load is the work of one round.
type load struct {
	callers, commands int
	next              func(r *requests, n int) request
}

// rate returns the commands per second, timed until the workers have caught up.
func (s *site) rate(ctx context.Context, l load) (float64, error) {
	var started atomic.Int64
	start := time.Now()
	_, err := callers.PerSecond(ctx, l.callers, 0, func(ctx context.Context, _, _ int) (err error) {
		for n := int(started.Add(1)); n <= l.commands && err == nil; n = int(started.Add(1)) {
			_, err = s.send(ctx, l.next(&s.requests, n))
		}
		return err
	})
	if err == nil {
		err = s.app.WaitIdle(ctx)
	}
	return float64(l.commands) / time.Since(start).Seconds(), err
}

func (s *site) totals() Totals {
	t := s.made()
	t.Published = s.broker.Load()
	t.Calls = s.calls.Load()
	return t
}

// verify checks that every command had each of its effects once. t covers all processes of the database.
func (s *site) verify(ctx context.Context, t Totals) error {
	events := t.commands()
	want := map[string]int64{}
	views := map[string]int64{"balances": t.Postings}
	if s.workflows {
		events += 2 * t.Orders
		want["count(*) FROM daybook.sagas WHERE state = 'completed'"] = 2*t.Orders + t.SignUps
		views = t.byView()
		if t.Calls != t.Orders+t.SignUps {
			return fmt.Errorf("function steps ran %d times, want %d", t.Calls, t.Orders+t.SignUps)
		}
	}
	for n := range s.busyViews {
		views[busyView(n)] = t.Postings
	}
	if s.relay && t.Published != events {
		return fmt.Errorf("%d events were published, want %d", t.Published, events)
	}
	if s.personal {
		want["count(*) FROM daybook.subject_keys"] = t.SignUps
	}
	want["count(*) FROM daybook.events"] = events
	for view, n := range views {
		want["coalesce(sum(value), 0)::bigint FROM readmodels."+view+"_v1"] = n
	}
	return checkCounts(ctx, s.pool, want)
}

// checkCounts runs each query, which lacks its SELECT, and compares the result.
func checkCounts(ctx context.Context, pool *pgxpool.Pool, want map[string]int64) error {
	for query, n := range want {
		var got int64
		if err := pool.QueryRow(ctx, "SELECT "+query).Scan(&got); err != nil {
			return err
		}
		if got != n {
			return fmt.Errorf("SELECT %s: got %d, want %d", query, got, n)
		}
	}
	return nil
}
