package projection

import (
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection/admin"
)

// scaledSums sums the events of each key, times factor.
func scaledSums(name string, key func(Event[added]) string, factor int64) View[string, int64] {
	return View[string, int64]{
		Name: name, Version: 1, Events: testEvents,
		Folds: []Fold[string, int64]{On(key, func(sum int64, e Event[added]) int64 { return sum + factor*e.Payload.N })},
	}
}

func byParity(e Event[added]) string { return fmt.Sprint(e.Payload.N % 2) }

// auditor returns a function that runs one audit of d, keeping its state between calls. The function returns the counts
// in the finding, such as "1 of 2", or "" if there is no finding.
func (w *fixture) auditor(d Definition, runEvents int) func() string {
	subject, err := Inspect(d)
	livetest.Check(w.t, err)
	audits := &viewcheck.Audits{}
	return func() string {
		w.t.Helper()
		found, err := audits.Run(w.t.Context(), viewcheck.Log{Pool: w.pool, SafeHead: w.store.SafeHead, RunEvents: runEvents}, []viewcheck.Subject{subject})
		livetest.Check(w.t, err)
		if len(found) == 0 {
			return ""
		}
		return strings.Join(strings.Fields(strings.Split(found[0].Cause, ": ")[1])[:3], " ")
	}
}

func wantAudit(t *testing.T, when string, audit func() string, want string) {
	t.Helper()
	if got := audit(); got != want {
		t.Errorf("%s: %q rows differ, want %q", when, got, want)
	}
}

func TestAuditFindsWrongRows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	keys := map[string]func(Event[added]) string{"ids": ByStream[added], "names": ByStreamName[added], "parity": byParity}
	w := newFixture(t)
	w.append("a", added{1}, added{3}, other{})
	token := w.append("b", added{2})
	var views []Definition
	for name, key := range keys {
		views = append(views, scaledSums(name, key, 1))
	}
	w.install(views...)
	wantAudit(t, "before the first build", w.auditor(views[0], 0), "")
	livetest.Check(t, w.runner(Config{}, views...).catchUp(t.Context(), token))
	w.append("a", added{5})
	w.append("c", added{6})
	for name, key := range keys {
		audit := w.auditor(scaledSums(name, key, 1), 0)
		wantAudit(t, name+" lags", audit, "")
		wantAudit(t, name+" with another fold", w.auditor(scaledSums(name, key, 2), 0), "2 of 2")
		w.exec("UPDATE readmodels." + name + "_v1 SET key = 'stray' WHERE value = 2")
		wantAudit(t, name+" with a missing and an extra row", audit, "2 of 3")
	}

	slow := w.auditor(scaledSums("parity", byParity, 2), 2)
	wantAudit(t, "after two events", slow, "")
	wantAudit(t, "after the rest", slow, "3 of 3")
	wantAudit(t, "during the next replay", slow, "3 of 3")

	w.exec("UPDATE daybook.projection_versions SET types = types || 'test.removed'::text")
	wantAudit(t, "with newer code beside it", w.auditor(scaledSums("ids", ByStream, 2), 0), "")
}

func TestAuditFindingClearsAfterRepairOrRebuild(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	old, v := scaledSums("sums", ByStream, 1), scaledSums("sums", ByStream, 2)
	w := newFixture(t, old)
	w.append("a", added{1})
	livetest.Check(t, w.runner(Config{}, old).catchUp(t.Context(), w.append("b", added{2})))
	w.start(w.runner(Config{}, v))
	audit, ops := w.auditor(v, 0), admin.New(w.pool, "").As("test", "test")
	wantAudit(t, "at first", audit, "2 of 2")
	livetest.Check(t, ops.Repair(t.Context(), "sums", "a"))
	wantAudit(t, "after a repair", audit, "1 of 2")
	livetest.Check(t, ops.Rebuild(t.Context(), "sums"))
	livetest.Until(t, w.pool, "the switch", "SELECT count(*) = 1 FROM daybook.projection_versions")
	wantAudit(t, "after a rebuild", audit, "")
}

func TestAuditReadsOnlyTheStreamsOfItsSample(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := scaledSums("sums", ByStream, 1)
	w := newFixture(t, v)
	var token eventstore.Token
	for n := range 300 {
		token = w.append(fmt.Sprintf("%03d", n), added{1})
	}
	for range 11 { // too long for the sample
		token = w.append("long", firstNumbers(1000)...)
	}
	livetest.Check(t, w.runner(Config{}, v).catchUp(t.Context(), token))
	wantAudit(t, "with the same fold", w.auditor(v, 0), "")
	wantAudit(t, "in one run of 100 events", w.auditor(scaledSums("sums", ByStream, 2), 100), "99 of 99")
}

func TestAuditOfInlineViewsIgnoresOpenAppends(t *testing.T) {
	t.Parallel()
	v, changed := scaledSums("sums", byParity, 1), scaledSums("sums", byParity, 2)
	v.Inline, changed.Inline = true, true
	w := newFixture(t, v)
	w.store = livetest.Store(t, w.pool, pgstore.Config{Inline: ForStore(v)})
	w.append("a", added{1})
	tx, err := w.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(t.Context())
	_, err = livetest.InTx(w.store, tx).Append(t.Context(), eventstore.To(stream("b"), eventstore.AnyVersion, encode(t, added{2})...))
	livetest.Check(t, err)
	w.append("a", added{3})
	audit := w.auditor(v, 1)
	wantAudit(t, "after one event", audit, "")
	livetest.Check(t, tx.Commit(t.Context()))
	for range 2 {
		wantAudit(t, "after the commit", audit, "")
	}
	wantAudit(t, "with another fold", w.auditor(changed, 0), "2 of 2")
	w.append("c", added{4})
	wantAudit(t, "with a row of two streams", w.auditor(changed, 0), "1 of 1")
}

func TestByStreamMergesCategoriesOnlyIfDeclared(t *testing.T) {
	t.Parallel()
	held, merged, apart := scaledSums("held", ByStream, 1), scaledSums("merged", ByStream, 1), scaledSums("apart", ByStreamName, 1)
	merged.SharedIDs = true
	w := newFixture(t, held, merged, apart)
	w.append("1", added{5})
	result, err := w.store.Append(t.Context(), eventstore.To(eventstore.NewStreamID("invoice", "1"), eventstore.NoStream, encode(t, added{30}, added{40})...))
	livetest.Check(t, err)
	livetest.Check(t, w.runner(Config{}, merged, apart).catchUp(t.Context(), result.Token))
	if err := w.runner(Config{Attempts: 1}, held).catchUp(t.Context(), result.Token); err == nil {
		t.Error("the view that declares nothing has applied the invoice")
	}
	if got := fmt.Sprint(rowsOf(w, held), rowsOf(w, merged), rowsOf(w, apart)); got != "map[1:5] map[1:75] map[invoice-1:70 test-1:5]" {
		t.Errorf("got rows %s, want no invoice, one merged row and two separate rows", got)
	}
}

func countByStream[E any]() Fold[string, int64] {
	return On(ByStream, func(n int64, _ Event[E]) int64 { return n + 1 })
}

func TestKeysThatMergeAggregates(t *testing.T) {
	first := func(key func(Event[added]) string) Fold[string, int64] { return scaledSums("", key, 1).Folds[0] }
	ownID := func(e Event[added]) string { return e.Stream.ID }
	oneType := viewcheck.Sources{"test.added": {"order", "invoice"}}
	twoTypes := viewcheck.Sources{"test.added": {"order"}, "test.removed": {"invoice"}}
	for name, c := range map[string]struct {
		fold    Fold[string, int64]
		sources viewcheck.Sources
		merges  bool
	}{
		"one category":                {first(ByStream), viewcheck.Sources{"test.added": {"order"}, "test.removed": {"order"}, "test.other": {"invoice"}}, false},
		"one type":                    {first(ByStream), oneType, true},
		"two types":                   {first(ByStream), twoTypes, true},
		"two types in generic code":   {countByStream[added](), twoTypes, true},
		"own key on one type":         {first(ownID), oneType, true},
		"own key that joins two":      {first(ownID), twoTypes, false},
		"stream names":                {first(ByStreamName), oneType, false},
		"key from the payload":        {first(byParity), oneType, false},
		"key that needs a real event": {first(func(e Event[added]) string { return fmt.Sprint(1 / e.Payload.N) }), oneType, false},
	} {
		s, err := Inspect(View[string, int64]{Name: "v", Version: 1, Events: testEvents, Folds: []Fold[string, int64]{c.fold, countByStream[removed]()}})
		livetest.Check(t, err)
		if got := s.Keys.Merged(c.sources); len(got) > 0 != c.merges {
			t.Errorf("%s: unexpected merged categories %q", name, got)
		}
	}
}
