package tenants

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

type scopePart scopePaid

// failingView sums the two parts into which it splits each payment. It fails on 13 cents until fixed is set.
func failingView(fixed *atomic.Bool) projection.View[string, scopeRow] {
	part := eventstore.TypeOf[scopePart]("part")
	split := func(p scopePaid) ([]any, error) { return []any{scopePart(p), scopePart(p)}, nil }
	return projection.View[string, scopeRow]{
		Name: "parts", Version: 1,
		Events: eventstore.NewCatalog(eventstore.Split(eventstore.TypeOf[scopePaid]("paid"), split, part), part),
		Folds: []projection.Fold[string, scopeRow]{projection.On(projection.ByStream, func(r scopeRow, e projection.Event[scopePart]) scopeRow {
			if e.Payload.Cents == 13 && !fixed.Load() {
				panic("cannot fold the payment of " + e.Payload.Email)
			}
			return scopeRow{Emails: max(r.Emails, e.Payload.Email), Sum: r.Sum + e.Payload.Cents}
		})},
	}
}

func (w *scopeWorld) awaitDeadLetter() (*deadletter.Letters, deadletter.Letter) {
	livetest.Until(w.t, w.pool, "the view has a dead letter", "SELECT count(*) = 1 FROM daybook.letters WHERE state = 'parked'")
	letters, err := letteradmin.New(w.pool, deadletter.Config{})
	livetest.Check(w.t, err)
	page, err := letters.List(w.t.Context(), deadletter.Filter{})
	livetest.Check(w.t, err)
	return letters, page.Letters[0]
}

func (w *scopeWorld) wantRows(after, view, want string) {
	w.t.Helper()
	if got := fmt.Sprint(w.rows(view, "''", "true")); got != want {
		w.t.Errorf("after %s:\ngot  %s\nwant %s", after, got, want)
	}
}

func TestAScopedErasureLeavesBlockedEventsForTheirRedrive(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScopeWorld(t, true)
	var fixed atomic.Bool
	w.start(failingView(&fixed))
	ctx := w.in("acme")
	pay := func(id, user string, cents int64) {
		livetest.Check(t, w.pay(ctx, eventstore.NewStreamID("card", id), user, cents))
	}
	pay("bob", "bob", 1)
	pay("bob", "zoe", 2) // in the stream of another subject
	w.partitionKey = "family"
	pay("first", "zoe", 3)
	pay("second", "zoe", 4)
	pay("first", "zoe", 13)
	pay("second", "zoe", 5) // waits behind the other stream
	letters, letter := w.awaitDeadLetter()

	_, err := w.app.Forget(ctx, "zoe", "test", "test")
	livetest.Check(t, err)
	zoe := privacy.ErasedFor("zoe")
	w.wantRows("the erasure", "parts", "[(acme,bob,bob@example.com,6) (acme,first,"+zoe+",6) (acme,second,"+zoe+",8)]")
	if livetest.QueryValue[bool](t, w.pool, "SELECT bool_or(l::text LIKE '%zoe@%') FROM daybook.letters l") {
		t.Error("the dead letter quotes the erased value")
	}

	fixed.Store(true)
	_, err = letters.Redrive(t.Context(), deadletter.One(letter.ID), deadletter.Options{Actor: "test", Reason: "test"})
	livetest.Check(t, err)
	livetest.Until(t, w.pool, "the key has drained", "SELECT count(*) = 0 FROM daybook.parked")
	w.wantRows("the redrive", "parts", "[(acme,bob,bob@example.com,6) (acme,first,"+zoe+",32) (acme,second,"+zoe+",18)]")
	w.wantShadows("")
}

// The request of an earlier erasure can clean the active version while an operator's shadow still has the mark.
func TestAnErasureFinishesAShadowThatAloneIsMarked(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScopeWorld(t, false)
	view := failingView(new(atomic.Bool))
	w.start(view)
	ctx := t.Context()
	livetest.Check(t, w.pay(ctx, eventstore.NewStreamID("card", "1"), "ann", 1, 13))
	letters, letter := w.awaitDeadLetter()
	_, err := letters.Discard(ctx, deadletter.One(letter.ID), deadletter.Options{Actor: "test", Reason: "test"})
	livetest.Check(t, err)
	livetest.Check(t, w.ops.Rebuild(ctx, "parts"))
	livetest.Until(t, w.pool, "the rebuild is blocked", "SELECT count(*) = 1 FROM daybook.projection_versions WHERE version = -1 AND problem <> ''")

	w.stop()
	w.start()
	livetest.Check(t, w.app.Erasures().Start(ctx, erasure.Request{Subject: "ann", Actor: "test", Reason: "test"}))
	livetest.Until(t, w.pool, "both builds are marked", "SELECT count(*) = 2 FROM daybook.projection_erasures")
	livetest.Exec(t, w.pool, "DELETE FROM daybook.projection_erasures WHERE version = 1")
	w.stop()
	w.start(view)
	livetest.Until(t, w.pool, "the erasure is complete", "SELECT completed_at IS NOT NULL FROM daybook.erasures")
	w.wantRows("the erasure", "parts", "[(1,"+privacy.ErasedFor("ann")+",2)]")
}

// withoutCash stands for a topic that lacks a category.
type withoutCash struct{ consumer.Source }

func (withoutCash) Carries() string { return registry.TopicSource("cards") }

func (s withoutCash) ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error) {
	page, err := s.Source.ReadPage(ctx, after, f, limit)
	page.Events = slices.DeleteFunc(slices.Clone(page.Events), func(e eventstore.RecordedEvent) bool { return e.Stream.Category == "cash" })
	return page, err
}

func TestAScopeDoesNotBypassATopic(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScopeWorld(t, true)
	w.start()
	ctx := w.in("acme")
	livetest.Check(t, w.pay(ctx, eventstore.NewStreamID("cash", "1"), "ann", 100))
	livetest.Check(t, w.pay(ctx, eventstore.NewStreamID("card", "1"), "ann", 1))
	store, err := w.app.Open(ctx)
	livetest.Check(t, err)
	view := scopeView("cards", projection.On(projection.ByStream, w.unordered))
	livetest.Check(t, projector.Install(ctx, w.pool, view))
	runner, err := projector.NewRunner(w.pool, withoutCash{livetest.Engine(store).Log()}, projection.Config{}, view)
	livetest.Check(t, err)
	livetest.Start(t, runner.Run)
	livetest.Until(t, w.pool, "the view has its row", "SELECT count(*) = 1 FROM readmodels.cards_v1")

	livetest.Check(t, w.ops.Repair(ctx, "cards", `["acme", "1"]`))
	w.wantRows("a repair", "cards", "[(acme,1,ann@example.com,1)]")
	used, err := w.ops.RebuildScope(ctx, "cards", admin.Scope{Stream: "card-acme/1"})
	if err != nil || used != (admin.Scope{}) {
		t.Errorf("used the scope %+v, %v, want everything", used, err)
	}
	livetest.Check(t, w.ops.Wait(ctx, "cards", nil))

	// Such a repair has no event of the log that shows whether the tenant still exists.
	held, release := w.holdNextFold()
	defer release()
	livetest.Exec(t, w.pool, `INSERT INTO daybook.projection_checks (id, consumer, version, repair_key) VALUES (gen_random_uuid(), 'cards', 1, '["acme", "1"]')`)
	<-held
	livetest.Check(t, w.app.Tenants().Suspend(t.Context(), "acme", "test", "test"))
	_, err = w.app.Tenants().Delete(t.Context(), "acme", "test", "test")
	livetest.Check(t, err)
	release()
	_, err = w.ops.Verify(t.Context(), "cards", nil) // it runs after the repair
	livetest.Check(t, err)
	w.wantRows("the deletion of the tenant", "cards", "[]")
}
