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
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/bench/callers"
	"github.com/daybook-go/daybook/bench/statements"
	"github.com/daybook-go/daybook/eventstore/privacy"
)

const (
	tenants = 20
	// accounts is a multiple of tenants, so that each account stays with one tenant.
	accounts = 4000
)

// features are the differences from a default App.
type features struct {
	tenants, keys, personal, relay bool
	// workflows adds nine views and three sagas. It needs personal.
	workflows bool
}

// site is a running App in its own database.
type site struct {
	features
	pool       *pgxpool.Pool
	app        *daybook.App
	closers    []func() error
	statements statements.Counter
	broker     eventCounter
	calls      atomic.Int64 // of function steps

	postings, signUps, orders atomic.Int64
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

	cfg := daybook.Config{Tenants: s.tenants, Logger: slog.New(slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{Level: slog.LevelError}))}
	if s.personal {
		cfg.Privacy.KMS, err = s.newKeyset()
		if err != nil {
			return err
		}
	}
	s.app = daybook.New(s.pool, cfg)
	s.atEnd(func() error { s.app.Close(); return nil })
	s.register()
	if err := s.app.Migrate(ctx); err != nil {
		return err
	}
	for n := 0; s.tenants && n < tenants; n++ {
		if err := s.app.Tenants().Add(ctx, tenant(n)); err != nil {
			return err
		}
	}
	running, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- s.app.Run(running) }()
	s.atEnd(func() error { stop(); return <-ended })
	return s.app.WaitIdle(ctx)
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

func tenant(n int) string { return "t" + strconv.Itoa(n%tenants) }

// mix sends the nth command of a load with eight postings, one sign-up and one order in ten.
func (s *site) mix(ctx context.Context, n int) error {
	switch n % 10 {
	case 3:
		return s.signUp(ctx, n)
	case 7:
		i := int(s.orders.Add(1))
		id := "o" + strconv.Itoa(i)
		return s.send(ctx, i, id, id, order{ID: id, Customer: "c" + strconv.Itoa(i%1000), Product: i % 97, Total: 4990})
	}
	i := int(s.postings.Add(1))
	reference := "p" + strconv.Itoa(i)
	return s.send(ctx, i, "a"+strconv.Itoa(i%accounts), reference, post{Amount: int64(i % 997), Category: i % 13, Reference: reference})
}

func (s *site) signUp(ctx context.Context, _ int) error {
	i := int(s.signUps.Add(1))
	id := "c" + strconv.Itoa(i)
	command := signUp{Customer: id, Email: id + "@example.com", Plan: "standard"}
	if s.personal {
		return s.send(ctx, i, id, id, signUpPrivately(command))
	}
	return s.send(ctx, i, id, id, command)
}

// send sends the nth command of its kind. Consecutive ones belong to different tenants.
func (s *site) send(ctx context.Context, n int, id, key string, command any) (err error) {
	if s.tenants {
		ctx = daybook.WithTenant(ctx, tenant(n))
	}
	if s.keys {
		_, err = s.app.Send(ctx, id, command, bus.WithKey(key))
	} else {
		_, err = s.app.Send(ctx, id, command)
	}
	return err
}

// load is the work of one round.
type load struct {
	callers, commands int
	send              func(s *site, ctx context.Context, n int) error
}

// rate returns the commands per second, timed until the workers have caught up.
func (s *site) rate(ctx context.Context, l load) (float64, error) {
	var started atomic.Int64
	start := time.Now()
	_, err := callers.PerSecond(ctx, l.callers, 0, func(ctx context.Context, _, _ int) (err error) {
		for n := int(started.Add(1)); n <= l.commands && err == nil; n = int(started.Add(1)) {
			err = l.send(s, ctx, n)
		}
		return err
	})
	if err == nil {
		err = s.app.WaitIdle(ctx)
	}
	return float64(l.commands) / time.Since(start).Seconds(), err
}

func (s *site) sent() int64 { return s.postings.Load() + s.signUps.Load() + s.orders.Load() }

// verify checks that every command had each of its effects once.
func (s *site) verify(ctx context.Context) error {
	postings := s.postings.Load()
	signUps := s.signUps.Load()
	orders := s.orders.Load()
	events := s.sent()
	want := map[string]int64{}
	views := map[string]int64{"balances": postings}
	if s.workflows {
		events += 2 * orders
		want["count(*) FROM daybook.sagas WHERE state = 'completed'"] = 2*orders + signUps
		views = map[string]int64{
			"balances": postings, "postings_by_category": postings, "postings_by_amount": postings, "postings_by_reference": postings,
			"customers": signUps, "customers_by_plan": signUps, "customers_by_initial": signUps,
			"orders": orders, "orders_by_customer": orders, "orders_by_product": orders,
		}
		if calls := s.calls.Load(); calls != orders+signUps {
			return fmt.Errorf("function steps ran %d times, want %d", calls, orders+signUps)
		}
	}
	if published := s.broker.Load(); s.relay && published != events {
		return fmt.Errorf("%d events were published, want %d", published, events)
	}
	if s.personal {
		want["count(*) FROM daybook.subject_keys"] = signUps
	}
	want["count(*) FROM daybook.events"] = events
	for view, n := range views {
		want["coalesce(sum(value), 0)::bigint FROM readmodels."+view] = n
	}
	for query, n := range want {
		var got int64
		if err := s.pool.QueryRow(ctx, "SELECT "+query).Scan(&got); err != nil {
			return err
		}
		if got != n {
			return fmt.Errorf("SELECT %s: got %d, want %d", query, got, n)
		}
	}
	return nil
}
