package saga

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// Behind a pooler, pgx encodes arguments by their Go type alone.
func TestManagerWithoutPreparedStatements(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			w := newScriptWorld(t)
			w.open("old")
			w.idle(120)
			cfg := w.pool.Config()
			cfg.ConnConfig.DefaultQueryExecMode = mode
			pool, definitions := livetest.Connect(t, cfg), []Definition{FromNow(script(1)), again{}}
			w.must(Schema("").InstallWith(t.Context(), pool, InstallConfig{RequireStart: true}, definitions...))
			m, err := NewManager(pool, w.store.Log(), w.post, quick(), definitions...)
			w.must(err)
			w.start(m)
			w.walkThrough(m, "x", "idle-1", 5)
			w.keptFails("y")
			w.awaitIdle(m)
			mustEqual(t, w.log("old", 1), "")
		})
	}
}
