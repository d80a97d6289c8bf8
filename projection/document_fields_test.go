package projection

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

type inDocument[D any] struct{ Doc D }

func documentView[D any](version int, doc D) View[string, inDocument[D]] {
	return successor(version, func(int64) inDocument[D] { return inDocument[D]{doc} })
}

func TestChangedDocumentFields(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type renamed struct{ Total, Extra int64 }
	type extended struct{ Sum, Extra, Tax int64 }
	v1 := documentView(1, newColumn{1, 2})
	w := newFixture(t, v1)
	mustBe[*ShapeError](t, Install(t.Context(), w.pool, documentView(1, renamed{})))
	w.exec("UPDATE daybook.projection_versions SET fields = NULL") // as after an upgrade
	fewer := documentView(2, sumOnly{100})
	w.install(fewer)
	wantRebuilding(t, w.pool, fewer)

	livetest.Check(t, w.runner(Config{}, v1).catchUp(t.Context(), w.append("a", added{1})))
	wantRow(t, w.pool, fewer, inDocument[sumOnly]{sumOnly{1}})
	if err := Check(t.Context(), w.pool, documentView(1, renamed{})); !strings.Contains(mustBe[*ShapeError](t, err).Have, "doc.sum") {
		t.Error(err)
	}
	if err := Install(t.Context(), w.pool, documentView(1, extended{})); !strings.Contains(mustBe[*ShapeError](t, err).Want, "doc.tax") {
		t.Error(err)
	}
	w.install(v1)
	w.install(documentView(3, extended{}), documentView(4, renamed{}))
	wantRebuilding(t, w.pool, documentView(2, extended{}))
	wantRebuilding(t, w.pool, documentView(3, extended{}))
	wantRebuilding(t, w.pool, documentView(4, renamed{}))
}
