// Package daybooktest runs a [daybook.App] on a throw-away PostgreSQL database.
//
//	app := daybooktest.Start(t, daybook.Config{}, register) // register is the application's own wiring
//	_, err := app.Send(t.Context(), "42", order.Place{})
//	app.Settle(t)
//	row, err := OrderStatus.Get(t.Context(), app.Pool, "42")
//
// To test deadlines, retries and schedules, start the App with [StartAt] and call [App.Advance].
//
// The server is found as in package postgrestest, but this package links no container library. If it needs a container,
// it builds a helper with `go run`, which downloads testcontainers on first use. If that build fails, it uses the docker
// or podman command.
package daybooktest

import (
	"cmp"
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/app/instrument/appview"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

const (
	settleTimeout = time.Minute
	// quickPoll replaces polling intervals that would make tests wait for seconds.
	quickPoll = 20 * time.Millisecond
	// commandTimeout is the default of Commands.Timeout. Setting it turns off the App's default of Commands.RetryFor.
	commandTimeout = 30 * time.Second
)

// App is a running application under test.
type App struct {
	*daybook.App
	// Pool is a pool on the test's database, for reading views.
	Pool *pgxpool.Pool

	clock   *clock          // set by StartAt
	cfg     *daybook.Config // a pointer keeps App comparable
	started time.Time
}

// Start creates a database and an App, calls register, migrates, and runs the App until the test ends. A wiring mistake
// or an unclean shutdown fails the test. Unless cfg says otherwise, warnings go to the test's output, and retries and
// timers wait milliseconds instead of seconds. A failing command is given up after five quick attempts, unless
// Config.Commands.RetryFor is set or its saga step has a Retry.
//
// The test also fails, at its end, if a decision has changed its state, or if a replay shows that an Evolve or the fold of a
// view is not pure. Config.Accept accepts such a finding.
//
// If Config.Privacy.KMS is nil, personal fields are encrypted under a temporary keyset. A nonzero Config.MaxConns is
// then raised by the connections that the keys need.
func Start(t testing.TB, cfg daybook.Config, register func(*daybook.App)) *App {
	t.Helper()
	ownLogger := cfg.Logger != nil
	if !ownLogger {
		cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	}
	cfg.Projections.RetryBase = cmp.Or(cfg.Projections.RetryBase, time.Millisecond)
	cfg.Sagas.RetryBase = cmp.Or(cfg.Sagas.RetryBase, time.Millisecond)
	cfg.Store.ViewInterval = cmp.Or(cfg.Store.ViewInterval, quickPoll)
	cfg.Sagas.Poll = cmp.Or(cfg.Sagas.Poll, quickPoll)
	cfg.Commands.Timeout = cmp.Or(cfg.Commands.Timeout, commandTimeout)
	cfg.Schedules.Poll = cmp.Or(cfg.Schedules.Poll, quickPoll)
	if cfg.Privacy.KMS == nil {
		keyset := filepath.Join(t.TempDir(), "keyset.json")
		if err := privacy.AddLocalKey(keyset); err != nil {
			t.Fatal(err)
		}
		cfg.Privacy.KMS = privacy.LocalKeyset(keyset)
		if cfg.MaxConns > 0 {
			cfg.MaxConns += keyring.Conns
		}
	}

	pool := pgtest.New(t)
	app := daybook.New(pool, cfg)
	t.Cleanup(app.Close)
	finishReplays := checkReplays(t, app, cfg.Accept)
	register(app)
	if err := appview.Of(app).Prepare(t.Context()); err != nil {
		t.Fatal(err)
	}
	started, result := make(chan struct{}), make(chan error, 1)
	go func() {
		result <- app.Run(t.Context(), func(ctx context.Context) error {
			close(started)
			<-ctx.Done()
			return nil
		})
	}()
	select {
	case err := <-result:
		t.Fatal(err)
	case <-started:
	}
	t.Cleanup(func() {
		t.Helper()
		if err := <-result; err != nil {
			t.Error(err)
		}
		finishReplays()
	})
	running := &App{App: app, Pool: pool, cfg: &cfg, started: time.Now()}
	if ownLogger {
		running.logDrops(t)
	}
	return running
}

// Settle waits until the App is idle; see [daybook.App.WaitIdle]. It fails the test, naming the cause, if a handler
// fails permanently or work is still pending after a minute.
func (a *App) Settle(t testing.TB) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), settleTimeout)
	defer cancel()
	a.awaitWorkers(ctx)
	if err := a.WaitIdle(ctx); err != nil {
		t.Fatal(err)
	}
}
