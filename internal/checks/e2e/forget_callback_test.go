package e2e_test

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

func TestForgetReportsAnEmptyOnForget(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	var app cardApp
	load := func(ctx context.Context, card string) (string, error) {
		loaded, err := app.cards.Load(ctx, card)
		return loaded.State.Email, err
	}
	undeclared := lookupLog("undeclared", load)
	undeclared.Tables = nil
	inline := mailingList("inline", true, false)
	inline.Inline = true
	all := []projection.Definition{cardView("cards", 1, false), mailingList("cleaned", true, true)}
	for _, p := range []projection.Projection{
		mailingList("received", true, false),
		lookupLog("loaded", load),
		undeclared,
		inline,
		visitLog("joined", true, "SELECT email FROM readmodels.cards WHERE key = $1"),
		visitLog("unrelated", true, "NULL"),
	} {
		p.OnForget = func(context.Context, pgx.Tx, string) error { return nil }
		all = append(all, p)
	}
	app = fx.newApp(all...)
	fx.enrol(fx.start(app), "ann")
	fx.visit(app, "ann")

	status := fx.forget(app, "ann")
	fx.wantEmailIn(fx.dumpTables(), "ann", "inline.email joined.email loaded.email received.email undeclared.email")
	var want []string
	for _, name := range []string{"inline", "joined", "loaded", "received", "undeclared"} {
		want = append(want, "erasure-unchecked:onforget/"+name)
	}
	if got := fx.erasureFindingIDs(app.App); !slices.Equal(got, want) || len(status.Unchecked) != len(want) {
		t.Errorf("got the findings %q and the unchecked places %q, want %q", got, status.Unchecked, want)
	}
	for _, f := range status.Findings() {
		if !f.Guess || !f.Suspicion {
			t.Errorf("got %+v, want a guess and a suspicion", f)
		}
	}
}
