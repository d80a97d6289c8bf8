package livetest

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// Example runs the body of a testable example on a new, migrated PostgreSQL database. It prints any error.
func Example(f func(ctx context.Context, pool *pgxpool.Pool) error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	t := &exampleTB{ctx: ctx}
	ended := make(chan struct{})
	go func() { // Fatalf exits this goroutine
		defer close(ended)
		defer t.runCleanups()
		if err := f(ctx, pgtest.New(t)); err != nil {
			fmt.Println(err)
		}
	}()
	<-ended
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
