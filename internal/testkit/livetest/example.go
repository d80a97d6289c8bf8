package livetest

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// Example runs the body of a testable example with a store on a new PostgreSQL database. It prints any error.
func Example(f func(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store) error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	t := &exampleTB{ctx: ctx}
	ended := make(chan struct{})
	go func() { // Fatalf exits this goroutine
		defer close(ended)
		defer t.runCleanups()
		if err := runExample(t, f); err != nil {
			fmt.Println(err)
		}
	}()
	<-ended
}

func runExample(t *exampleTB, f func(context.Context, *pgxpool.Pool, *postgres.Store) error) error {
	pool := pgtest.New(t)
	store, err := postgres.New(t.ctx, pool, postgres.Config{})
	if err != nil {
		return err
	}
	defer store.Close()
	return f(t.ctx, pool, store)
}

// exampleTB implements the part of testing.TB that pgtest uses. It prints failures, which makes the example's
// output differ from the expected one.
type exampleTB struct {
	testing.TB
	ctx      context.Context
	cleanups []func()
}

func (t *exampleTB) Helper()                  {}
func (t *exampleTB) Log(...any)               {}
func (t *exampleTB) Context() context.Context { return t.ctx }
func (t *exampleTB) Cleanup(f func())         { t.cleanups = append(t.cleanups, f) }

func (t *exampleTB) Errorf(format string, args ...any) { fmt.Printf(format+"\n", args...) }

func (t *exampleTB) Fatalf(format string, args ...any) {
	t.Errorf(format, args...)
	runtime.Goexit()
}

func (t *exampleTB) runCleanups() {
	for _, cleanup := range slices.Backward(t.cleanups) {
		cleanup()
	}
}
