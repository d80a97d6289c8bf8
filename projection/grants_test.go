package projection

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestViewWaitsForMissingGrantsWithoutDeadLetters(t *testing.T) {
	t.Parallel()
	v := counts("ungranted")
	w := newFixture(t, v)
	worker := livetest.RuntimeRole(t, w.pool, "daybook")
	r, err := NewRunner(worker, w.store.Log(), Config{Attempts: 1}, v)
	livetest.Check(t, err)
	w.start(r)
	token := w.append("s", added{1})
	livetest.Eventually(t, "health names the table and the remedy", func() bool {
		h := r.Health(t.Context())
		return !h.Ready && strings.Contains(h.Reason, "ungranted_v1") && strings.Contains(h.Reason, "daybook grants")
	})
	w.exec(`GRANT SELECT, INSERT, UPDATE, DELETE ON readmodels.ungranted_v1 TO PUBLIC`)
	w.wait(token, v)
	if n := livetest.QueryValue[int](t, w.pool, "SELECT count(*) FROM daybook.letters"); n != 0 {
		t.Errorf("%d dead letters, want none", n)
	}
}
