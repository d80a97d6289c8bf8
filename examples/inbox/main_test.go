package main

import (
	"bytes"
	"context"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const wantOutput = `assets:bank 2500: opening balance
expenses:rent 950.00: rent
assets:savings 1200: monthly savings
running: ready true, 0 gaps, in time true
`

// The program runs twice, to check that the inbox resumes from its checkpoint.
func TestRunInTwoDatabases(t *testing.T) {
	t.Parallel()
	ledgerPool, notifierPool := pgtest.New(t), pgtest.Empty(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range 2 {
		var out bytes.Buffer
		if err := run(ctx, ledgerPool, notifierPool, &out); err != nil {
			t.Fatal(err)
		}
		if out.String() != wantOutput {
			t.Errorf("got output\n%s\nwant\n%s", out.String(), wantOutput)
		}
	}
	var seen int
	if err := notifierPool.QueryRow(ctx, "SELECT sum(postings) FROM notifier.seen").Scan(&seen); err != nil || seen != 2*2*len(entries) {
		t.Errorf("got %d postings, %v; want %d", seen, err, 2*2*len(entries))
	}
}

// The ledger and the notifier share a database, and use separate schemas.
func TestRunInOneDatabase(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var out bytes.Buffer
	if err := run(ctx, pool, pool, &out); err != nil || out.String() != wantOutput {
		t.Errorf("got error %v and output\n%s\nwant\n%s", err, out.String(), wantOutput)
	}
}
