package projection

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestInlineViewWorksAfterAMoveWithoutItsTrigger(t *testing.T) {
	t.Parallel()
	w, v := newFixture(t), inlineTally(1)
	w.append("s0", added{1})
	w.install(v)
	livetest.Exec(t, w.pool, "DROP TRIGGER queue_inline ON daybook.events")
	_, err := postgres.SetEpoch(t.Context(), w.pool, "", postgres.EpochKeep)
	livetest.Check(t, err)
	w.withHook(Inline(v)).append("s0", added{2})
	w.wantTally(1)
}
