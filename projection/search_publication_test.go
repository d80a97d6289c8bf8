package projection

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestSearchIsAddedToAReplicatedViewOnlyIfItStaysWritable(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	old := searchedBooks()
	old.Search = nil
	w := newFixture(t, old)
	table := "readmodels." + old.Name + "_v1"
	livetest.Exec(t, w.pool, "ALTER TABLE "+table+" REPLICA IDENTITY FULL; CREATE PUBLICATION feed FOR TABLE "+table)
	v := searchedBooks()
	v.Version = 2

	if livetest.QueryValue[bool](t, w.pool, "SELECT current_setting('server_version_num')::int >= 180000") {
		const remedy = "ALTER PUBLICATION feed SET (publish_generated_columns = stored)"
		if err := Install(t.Context(), w.pool, v); err == nil || !strings.Contains(err.Error(), remedy) {
			t.Fatalf("got %v, want the remedy %s", err, remedy)
		}
		livetest.Exec(t, w.pool, remedy)
	}
	w.install(v)
	w.start(w.runner(Config{}, v))
	for _, title := range []string{"Dune", "Emma"} { // the second is written after the switch
		token := w.append("k", other{title})
		if got := searchKeys(t, w.pool, v, Query{Search: title}, AtLeast(token)); len(got) != 1 {
			t.Errorf("the search for %s finds %q", title, got)
		}
	}
}
