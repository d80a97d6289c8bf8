// Package service holds the runtime that Daybook's background components share: their lifecycle, connection pool,
// periodic tasks, guarded calls of user code and configuration checks.
package service

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

// Lifecycle runs one component. The zero value is ready to use.
type Lifecycle struct{ pool atomic.Pointer[Pool] }

// Run calls setup, retrying while the database is unavailable, and then work. It returns nil if ctx ends during setup,
// and an error that begins with name if the component is already running.
//
// user is the application's pool, from which the component was created. work gets the [Pool] from [WithPool], or else
// one that is shared by all running components with the same user.
func (l *Lifecycle) Run(ctx context.Context, name string, user *pgxpool.Pool, setup func(context.Context, *pgxpool.Pool) error, work func(*Pool) error) error {
	pool, leave, err := join(ctx, user)
	if err != nil {
		return fmt.Errorf("%s cannot open its connections: %w", name, err)
	}
	defer leave()
	if !l.pool.CompareAndSwap(nil, pool) {
		return fmt.Errorf("%s runs already: make another, or call Run once", name)
	}
	defer l.pool.Store(nil)
	for retry := (backoff.Exponential{}); ctx.Err() == nil; retry.Sleep(ctx) {
		if err := setup(ctx, pool.Background); err == nil {
			return work(pool)
		} else if ctx.Err() == nil && !Unavailable(err) {
			return err
		}
	}
	return nil
}

// Running reports whether Run is in progress.
func (l *Lifecycle) Running() bool { return l.pool.Load() != nil }

// DB returns the background pool while the component runs, and user otherwise.
func (l *Lifecycle) DB(user *pgxpool.Pool) *pgxpool.Pool {
	if pool := l.pool.Load(); pool != nil {
		return pool.Background
	}
	return user
}
