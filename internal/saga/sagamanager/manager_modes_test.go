package sagamanager

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// Behind a pooler, pgx encodes arguments by their Go type alone.
func TestManagerWithoutPreparedStatements(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			w := newScriptFixture(t)
			w.open("old")
			w.insertIdle(120)
			cfg := w.pool.Config()
			cfg.ConnConfig.DefaultQueryExecMode = mode
			pool, definitions := livetest.Connect(t, cfg), []testDefinition{saga.FromNow(seal(script(1))[0]), testReactor{}}
			w.must(Schema("").InstallWith(t.Context(), pool, InstallConfig{RequireStart: true}, seal(definitions...)...))
			m, err := newTestManager(pool, w.store.Log(), w.sender, fastConfig(), definitions...)
			w.must(err)
			w.start(m)
			w.exercise(m, "x", "idle-1", 5)
			w.startWithFailingInput("y")
			w.awaitIdle(m)
			mustEqual(t, w.inputs("old", 1), "")
		})
	}
}
