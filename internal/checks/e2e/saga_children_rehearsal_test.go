package e2e_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

type (
	tenderOpened  struct{ Bids map[string]tenderBid }
	tenderBid     struct{}
	tenderQuoted  struct{ Bidder string }
	tenderSigned  struct{ Bidder string }
	tenderAudited struct{}
	tenderClosed  struct{}
)

var tenderEvents = eventstore.NewCatalog(
	eventstore.TypeOf[tenderOpened]("tender.opened"), eventstore.TypeOf[tenderQuoted]("tender.quoted"), eventstore.TypeOf[tenderSigned]("tender.signed"),
	eventstore.TypeOf[tenderAudited]("tender.audited"), eventstore.TypeOf[tenderClosed]("tender.closed"))

// tenderRelease is the code of a process in which each bidder quotes as a child, and then signs as an item.
type tenderRelease struct {
	quoter, signer func(bidder string) string // item functions
	closesInside   bool                       // the step "close" has moved into the child before it
}

func tenderWait[S, E any](name string, key saga.Key[E]) saga.Step[S] {
	answer := saga.OnKey(key, func(s S, _ saga.Event[E]) S { return s })
	return saga.Step[S]{Name: name, Do: saga.Wait[S](), Earlier: saga.CountEarlier, Deadline: time.Hour, NothingToUndo: "only waits", Succeeded: []saga.Answer[S]{answer}}
}

func (r tenderRelease) app(t *testing.T, pool *pgxpool.Pool) *daybook.App {
	type steps = []saga.Step[tenderOpened]
	bidders := func(o tenderOpened) []string { return slices.Sorted(maps.Keys(o.Bids)) }
	bids := func(o *tenderOpened) *map[string]tenderBid { return &o.Bids }
	quote := tenderWait[tenderBid]("quote",
		saga.ItemKeyOf(func(e saga.Event[tenderQuoted]) (key, item string) { return e.Stream.ID, r.quoter(e.Payload.Bidder) }))
	sign := tenderWait[tenderOpened]("sign",
		saga.ItemKeyOf(func(e saga.Event[tenderSigned]) (key, item string) { return e.Stream.ID, r.signer(e.Payload.Bidder) }))
	sign.Each = bidders
	audit := tenderWait[tenderOpened]("audit", saga.KeyOf(func(e saga.Event[tenderAudited]) string { return e.Stream.ID }))
	closing := tenderWait[tenderOpened]("close", saga.KeyOf(func(e saga.Event[tenderClosed]) string { return e.Stream.ID }))
	last := steps{{Name: "review", Steps: steps{audit}}, closing}
	if r.closesInside {
		last = steps{{Name: "review", Steps: steps{audit, closing}}}
	}
	cfg := oneAttempt()
	cfg.MaxConns = apptest.FewConns
	app := daybook.New(pool, cfg)
	t.Cleanup(app.Close)
	app.Sagas(saga.Define(saga.Process[tenderOpened]{
		Name: "tender", Version: 1, Events: tenderEvents,
		Start: saga.StartOn(func(e saga.Event[tenderOpened]) tenderOpened { return e.Payload }),
		Steps: append(steps{{Name: "bidder", Each: bidders, Do: saga.Child(bids, []saga.Step[tenderBid]{quote})}, sign}, last...),
	}))
	return app
}

// fill leaves one tender at each of the steps "quote", "sign" and "audit". The first has an early answer and a stray.
func (r tenderRelease) fill(t *testing.T) *pgxpool.Pool {
	pool := pgtest.New(t)
	app := apptest.Start(t, r.app(t, pool))
	opened := tenderOpened{map[string]tenderBid{"a:1": {}, "b": {}}}
	for key, events := range map[string][]any{
		"quoting":  {opened, tenderQuoted{"a:1"}, tenderSigned{"b"}, tenderQuoted{"stranger"}},
		"signing":  {opened, tenderQuoted{"a:1"}, tenderQuoted{"b"}, tenderSigned{"a:1"}},
		"auditing": {opened, tenderQuoted{"a:1"}, tenderQuoted{"b"}, tenderSigned{"a:1"}, tenderSigned{"b"}},
	} {
		for _, event := range events {
			data, err := tenderEvents.Encode(event)
			livetest.Check(t, err)
			_, err = app.Store().Append(t.Context(), eventstore.To(eventstore.NewStreamID("tender", key), eventstore.AnyVersion, data))
			livetest.Check(t, err)
		}
	}
	livetest.Until(t, pool, "all events are delivered", "SELECT count(DISTINCT event) = 13 FROM daybook.saga_history WHERE position > 0")
	app.Close()
	return pool
}

func TestRehearseChildren(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	same := func(bidder string) string { return bidder }
	deployed := tenderRelease{quoter: same, signer: same}
	pool := deployed.fill(t)
	const stranded, stray = "saga-stranded:tender", "saga-answer-unmatched:tender"

	t.Run("unchanged", func(t *testing.T) {
		wantPart(t, wantProblems(t.Context(), t, deployed.app(t, pool)), "saga tender", 3)
	})
	t.Run("item of a stray", func(t *testing.T) {
		mended := tenderRelease{quoter: strings.NewReplacer("stranger", "b").Replace, signer: same}
		wantProblems(t.Context(), t, mended.app(t, pool))
	})
	t.Run("key of a child", func(t *testing.T) {
		for _, quoter := range []func(string) string{strings.ToUpper, func(string) string { return "" }} {
			report := wantProblems(t.Context(), t, tenderRelease{quoter: quoter, signer: same}.app(t, pool), stranded)
			wantPart(t, report, "saga tender", 3, "quoting")
			wantInReport(t, report, `the item of "tender.quoted" has changed`)
		}
	})
	t.Run("item of a step", func(t *testing.T) {
		report := wantProblems(t.Context(), t, tenderRelease{quoter: same, signer: strings.ToUpper}.app(t, pool), stranded)
		wantPart(t, report, "saga tender", 3, "quoting", "signing")
	})
	t.Run("nesting", func(t *testing.T) {
		moved := tenderRelease{quoter: same, signer: same, closesInside: true}
		report := wantProblems(t.Context(), t, moved.app(t, pool), "start-refused", stranded)
		wantPart(t, report, "saga tender", 3, "auditing", "quoting", "signing")
		wantInReport(t, report, "no longer has the children and their steps")

		apptest.WantError(t, moved.app(t, pool).Migrate(t.Context()), "saga-steps-changed:tender")
		livetest.Check(t, deployed.app(t, pool).Migrate(t.Context()))
		wantStoredFindings(t, pool, stray)
	})
}
