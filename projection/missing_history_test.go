package projection

import (
	"errors"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestBuildStopsAtDetachedPartition(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := openFixture(t, pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 100})), tallyView(1))
	d := deployment{fixture: w, owner: w}
	w.append("a", added{70})
	w.exec("SELECT setval('daybook.log_position', 100)")
	w.append("b", added{20})
	d.run(tallyView(1))
	d.wait(w.append("c", other{}), tallyView(1))
	w.install(tallyView(2))
	w.exec("ALTER TABLE daybook.events DETACH PARTITION daybook.events_1")

	inline := counts("inline")
	inline.Inline = true
	for _, p := range []Definition{tallyView(3), counts("first"), inline} {
		if err := Install(t.Context(), w.pool, p); !errors.Is(err, eventstore.ErrHistory) {
			t.Errorf("installing %s: got %v, want ErrHistory", p.ConsumerRef(), err)
		}
	}
	stop := d.run(tallyView(2))
	livetest.Eventually(t, "version 2 stops", func() bool { return strings.Contains(d.storedBuilds()[1].Reason, "events_1") })
	d.wait(w.append("b", added{1}), tallyView(1))
	d.awaitSum(91, 91)

	stop()
	w.exec("ALTER TABLE daybook.events ATTACH PARTITION daybook.events_1 FOR VALUES FROM (1) TO (101)")
	d.run(tallyView(2))
	d.awaitSum(91, 182)

	w.exec("DROP TABLE daybook.events_1")
	if err := versions.Rebuild(t.Context(), w.pool, "daybook", "tally"); !errors.Is(err, eventstore.ErrHistory) {
		t.Errorf("a rebuild: got %v, want ErrHistory", err)
	}
}
