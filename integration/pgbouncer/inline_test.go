//go:build unix

package pgbouncer

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/banktest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// Two Apps transfer between hot accounts. Their inline view refuses some orders, first in its fold and then also with a
// constraint.
func TestSharedCommitsWithAnInlineViewBehindPooler(t *testing.T) {
	cfg, err := pgxpool.ParseConfig(serve(t))
	check(t, err)
	_, err = postgres.DetectPooler(t.Context(), cfg)
	check(t, err)
	pool := livetest.Connect(t, cfg)
	var journal banktest.Journal
	first := journal.StartInline(t, pool)
	second := journal.StartInline(t, pool)
	transfer := func(tellers ...banktest.Teller) {
		stop := journal.Load(t, 32, tellers...)
		journal.Advance(t, 150)
		journal.AwaitVeto(t)
		stop()
	}
	transfer(first.Tell)
	journal.Constrain(t, pool)
	transfer(first.Tell, second.Tell)

	got, err := journal.Audit(t.Context(), pool)
	check(t, err)
	if got.Shared == 0 {
		t.Errorf("no orders shared a transaction: %+v", got)
	}
}
