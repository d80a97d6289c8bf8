package service

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgxpool"
	"go.opentelemetry.io/otel/sdk/metric"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/telemetry"
)

// pacedSite is a site with telemetry that receives [Traffic].
type pacedSite struct {
	*site
	progress viewProgress
}

func (s *pacedSite) launch(ctx context.Context, setup Setup) (err error) {
	s.suffix = "x" + strconv.Itoa(setup.Process)
	if s.pool, err = s.connect(ctx, setup.Primary); err != nil {
		return err
	}
	meters := metric.NewMeterProvider(metric.WithReader(metric.NewManualReader()))
	cfg := daybook.Config{Telemetry: telemetry.New(telemetry.Config{MeterProvider: meters}), Observer: &s.progress}
	if s.personal {
		cfg.Privacy.KMS = privacy.LocalKeyset(setup.Keyset)
	}
	if setup.APIOnly {
		cfg.Roles = []daybook.Role{daybook.API}
	}
	first := setup.Process == 0
	if err := s.start(ctx, cfg, first); err != nil || !first {
		return err
	}
	return s.fill(ctx)
}

func (s *pacedSite) connect(ctx context.Context, url string) (*pgxpool.Pool, error) {
	pool, err := newPool(ctx, url)
	if err == nil {
		s.atEnd(func() error { pool.Close(); return nil })
	}
	return pool, err
}

// newPool has a size that does not depend on the machine, and leaves room for readers that wait on a connection.
func newPool(ctx context.Context, url string) (*pgxpool.Pool, error) {
	cfg, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	cfg.MaxConns = 16
	return pgxpool.NewWithConfig(ctx, cfg)
}

// opening is each posting of an account's history.
var opening = posted{Amount: 100, Reference: "opening"}

// fill writes the history of all accounts, in one append for each tenant.
func (s *pacedSite) fill(ctx context.Context) error {
	open := func(int) ([]posted, error) { return slices.Repeat([]posted{opening}, history), nil }
	for tenant := range s.tenants {
		_, err := aggregate.Transact(s.as(ctx, tenant), s.app.Store(), func(w *aggregate.Work) (err error) {
			for n := tenant; n < accounts && err == nil; n += s.tenants {
				err = s.accounts.In(w, accountID(n)).Decide(open)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	s.postings.Add(accounts * history)
	return s.settle(ctx)
}

func (s *pacedSite) settle(ctx context.Context) error { return s.app.WaitIdle(ctx) }

func (s *pacedSite) play(ctx context.Context, t Traffic) (l Latencies, err error) {
	arrivals := t.plan(&s.requests, s.features)
	s.broker.delays.start()
	switch t.Reader {
	case Watchers:
		l.Seen, err = s.playWatched(ctx, t, arrivals)
	case Nobody:
		l.Seen, err = s.playUnread(ctx, t, arrivals)
	default:
		l.Seen, err = t.play(ctx, arrivals, s.sendAndRead)
	}
	l.Published = s.broker.delays.stop()
	return l, err
}

// sendAndRead sends a command, and checks that its token read includes it.
func (s *pacedSite) sendAndRead(ctx context.Context, a arrival) error {
	reply, err := s.send(ctx, a.request)
	if err != nil || !a.read {
		return err
	}
	n, err := s.views[a.view].Get(s.as(ctx, a.owner), s.pool, a.id, projection.AtLeast(reply.Token))
	if err == nil && n < int64(reply.Version) {
		return fmt.Errorf("%s has %d events of %s, want at least %d", a.view, n, a.id, reply.Version)
	}
	return err
}
