package linearizability

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/banktest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func audit(t *testing.T, journal *banktest.Journal, pool *pgxpool.Pool) banktest.Summary {
	t.Helper()
	summary, err := journal.Audit(t.Context(), pool)
	t.Logf("%+v", summary)
	livetest.Check(t, err)
	return summary
}

// wired returns another pool on the database of pool, whose appends pass through wire.
func wired(t *testing.T, pool *pgxpool.Pool, wire *banktest.Wire) *pgxpool.Pool {
	t.Helper()
	cfg := pool.Config()
	wire.Attach(cfg)
	return livetest.Connect(t, cfg)
}

// 32 clients transfer to and from two hot accounts, first in one App and then in two. They overdraw, panic, give up and
// send duplicates. No caller may notice another's panic or cancellation.
func TestHotAccounts(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	banktest.EachVariant(t, testHotAccounts)
}

func testHotAccounts(t *testing.T, journal *banktest.Journal, start banktest.Starter) {
	pool := pgtest.New(t)
	first := start(t, pool)
	second := start(t, pool)
	for round, tellers := range [][]banktest.Teller{{first.Tell}, {first.Tell, second.Tell}} {
		if round == 1 {
			journal.Constrain(t, pool)
		}
		stop := journal.Load(t, 32, tellers...)
		for range max(testscale.N(30), 3) {
			journal.Advance(t, 100)
		}
		journal.AwaitVeto(t)
		stop()
	}
	got := audit(t, journal, pool)
	if got.Outages > 0 {
		t.Errorf("%d calls failed although their caller waited and the database ran", got.Outages)
	}
	if got.Answers[banktest.Refused] == 0 || got.Repeated == 0 || got.Shared == 0 {
		t.Error("the run lacks a refusal, a duplicate or a shared transaction, so it proves too little")
	}
}

// Connections break before appends and after their commits, so whole groups of callers get ErrUnconfirmed.
func TestHotAccountsSurviveCutConnections(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	banktest.EachVariant(t, testHotAccountsSurviveCutConnections)
}

func testHotAccountsSurviveCutConnections(t *testing.T, journal *banktest.Journal, start banktest.Starter) {
	pool := pgtest.New(t)
	var wire banktest.Wire
	first := start(t, wired(t, pool, &wire))
	second := start(t, wired(t, pool, &wire))
	var cuts atomic.Int64
	wire.Intercept(func() banktest.Fate {
		if rand.IntN(12) > 0 {
			return banktest.Deliver
		}
		if cuts.Add(1)%3 == 0 {
			return banktest.CutRequest
		}
		return banktest.CutReply
	})
	stop := journal.Load(t, 32, first.Tell, first.Tell, second.Tell)
	for cuts.Load() < int64(max(testscale.N(300), 30)) {
		journal.Advance(t, 20)
	}
	journal.AwaitVeto(t)
	stop()
	audit(t, journal, pool)
}

// As a control, the audit must reject wrong answers.
func TestAuditDetectsWrongAnswers(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	bank := banktest.New(pool)
	t.Cleanup(bank.App.Close)
	refusal := func(account string, state banktest.Account) banktest.Answer {
		return banktest.Answer{Verdict: banktest.Refused, States: map[string]banktest.Account{account: state}}
	}
	// Each case answers a withdrawal, which follows a deposit of 10.
	for want, lie := range map[string]func(o banktest.Order, deposit banktest.Answer) banktest.Answer{
		"is not stored": func(_ banktest.Order, deposit banktest.Answer) banktest.Answer { return deposit },
		"no serial order": func(o banktest.Order, _ banktest.Answer) banktest.Answer {
			return refusal(o.ID, banktest.Account{})
		},
		"never committed": func(o banktest.Order, _ banktest.Answer) banktest.Answer {
			return refusal(o.ID, banktest.Account{Version: 2})
		},
		"its answers deny": func(o banktest.Order, _ banktest.Answer) banktest.Answer {
			bank.Tell(t.Context(), o, 0)
			return banktest.Answer{Verdict: banktest.Failed}
		},
		"has the amounts": func(o banktest.Order, _ banktest.Answer) banktest.Answer {
			bank.Tell(t.Context(), o, 0)
			return bank.Tell(t.Context(), o, 0)
		},
		"a token for": func(o banktest.Order, deposit banktest.Answer) banktest.Answer {
			answer := bank.Tell(t.Context(), o, 0)
			answer.Token = deposit.Token
			return answer
		},
	} {
		var journal banktest.Journal
		account := strings.ReplaceAll(want, " ", "_")
		deposit := journal.Call(t.Context(), bank.Tell, banktest.Order{ID: "deposit", Moves: []banktest.Move{banktest.Credit(account, 10)}}, 0)
		liar := func(_ context.Context, o banktest.Order, _ time.Duration) banktest.Answer { return lie(o, deposit) }
		journal.Call(t.Context(), liar, banktest.Order{ID: account, Moves: []banktest.Move{banktest.Debit(account, 5)}}, 0)
		if _, err := journal.Audit(t.Context(), pool); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want a fault with %q", err, want)
		}
	}
}

// A synchronous standby has every answer that was stored, but not every state that was read.
func TestAuditExcusesOnlyReadsOfAnUnconfirmedCommit(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	refusal := banktest.Answer{Verdict: banktest.Refused, States: map[string]banktest.Account{"cash": {Version: 1}}}
	for _, test := range []struct {
		keyed   bool
		answer  banktest.Answer
		excused bool
	}{{false, refusal, true}, {true, refusal, false}, {true, banktest.Answer{Verdict: banktest.Done}, false}} {
		var journal banktest.Journal
		journal.LosingUnconfirmed(func() {
			teller := func(context.Context, banktest.Order, time.Duration) banktest.Answer { return test.answer }
			journal.Call(t.Context(), teller, banktest.Order{ID: "order", Keyed: test.keyed, Moves: []banktest.Move{banktest.Debit("cash", 5)}}, 0)
		})
		if _, err := journal.Audit(t.Context(), pool); (err == nil) != test.excused {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}
