package consumer

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/service"
)

// Pool opens a pool for a component that does not use [service.Lifecycle] yet.
func Pool(_ context.Context, user *pgxpool.Pool, workers int) (*pgxpool.Pool, error) {
	p, err := service.Open(user, user.Config(), workers+4)
	if err != nil {
		return nil, err
	}
	p.Leases.Close()
	p.Background.Close()
	return p.Work, nil
}

func adapt(pool any) (*service.Pool, func()) {
	if db, ok := pool.(*pgxpool.Pool); ok {
		db.Close()
		cfg := db.Config()
		cfg.BeforeConnect = nil
		p, _ := service.Open(db, cfg, int(cfg.MaxConns)+2)
		return p, p.Close
	}
	return pool.(*service.Pool), func() {}
}

// Patiently calls f until the database is available.
func Patiently(ctx context.Context, f func(context.Context) error) error {
	for retry := (backoff.Exponential{}); ; {
		if err := f(ctx); !service.Unavailable(err) || !retry.Sleep(ctx) {
			return err
		}
	}
}
