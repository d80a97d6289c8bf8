package linearizability

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/banktest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A child process reads requests from its standard input, and prints a response to each.
type (
	request struct {
		Number   int64
		Order    banktest.Order
		Patience time.Duration
	}
	response struct {
		Number int64
		Answer banktest.Answer
	}
)

func runBankChild(ctx context.Context, w livetest.Worker) error {
	bank := banktest.New(w.Pool)
	if w.Role == "inline" {
		bank.Inline()
	}
	if _, err := bank.App.Open(ctx); err != nil {
		return err
	}
	fmt.Println("ready")
	for input := json.NewDecoder(os.Stdin); ; {
		var r request
		if err := input.Decode(&r); err != nil {
			return err
		}
		go func() {
			// Each response is one write. If it fails, the parent has ended.
			_ = json.NewEncoder(os.Stdout).Encode(response{r.Number, bank.Tell(ctx, r.Order, r.Patience)})
		}()
	}
}

// childBank is a bank in a child process.
type childBank struct {
	*livetest.Process
	input    io.Writer
	requests atomic.Int64
	waiting  sync.Map // a chan banktest.Answer for each number
}

func startChildBank(t *testing.T, pool *pgxpool.Pool, journal *banktest.Journal) *childBank {
	t.Helper()
	c := new(childBank)
	var role string
	if journal.HasInlineView() {
		role = "inline"
	}
	c.Process = livetest.Spawn(t, livetest.Child{DB: pool, Role: role, Input: func(w io.WriteCloser) { c.input = w }, OnLine: func(line string) bool {
		var r response
		if json.Unmarshal([]byte(line), &r) != nil {
			return false
		}
		caller, _ := c.waiting.LoadAndDelete(r.Number)
		caller.(chan banktest.Answer) <- r.Answer
		return true
	}})
	c.WaitForLine("ready")
	return c
}

func (c *childBank) tell(ctx context.Context, o banktest.Order, patience time.Duration) banktest.Answer {
	number := c.requests.Add(1)
	answer := make(chan banktest.Answer, 1)
	c.waiting.Store(number, answer)
	_ = json.NewEncoder(c.input).Encode(request{number, o, patience}) // fails only if the child has ended
	select {
	case a := <-answer:
		return a
	case <-ctx.Done():
		return banktest.Answer{Verdict: banktest.Broken, Err: "the child did not answer"}
	case <-c.Done():
	}
	if len(answer) > 0 { // an acknowledgement just before the kill is the one that matters most
		return <-answer
	}
	return banktest.Answer{Verdict: banktest.Unknown, Outage: true}
}

// Two processes serve the hot accounts, and are killed in turn. Their clients repeat keyed orders in either process.
func TestHotAccountsSurviveKills(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	banktest.EachVariant(t, testHotAccountsSurviveKills)
}

func testHotAccountsSurviveKills(t *testing.T, journal *banktest.Journal, start banktest.Starter) {
	pool := pgtest.New(t)
	start(t, pool) // migrates
	var children [2]atomic.Pointer[childBank]
	var tellers []banktest.Teller
	for i := range children {
		children[i].Store(startChildBank(t, pool, journal))
		tellers = append(tellers, func(ctx context.Context, o banktest.Order, patience time.Duration) banktest.Answer {
			return children[i].Load().tell(ctx, o, patience)
		})
	}
	stop := journal.Load(t, 32, tellers...)
	for kill := range max(testscale.N(40), 4) {
		next := startChildBank(t, pool, journal)
		journal.Advance(t, 50)
		child := &children[kill%len(children)]
		child.Load().Kill()
		child.Swap(next).Wait()
	}
	journal.Advance(t, 50)
	journal.AwaitVeto(t)
	stop()
	if got := audit(t, journal, pool); got.Outages == 0 {
		t.Error("no kill interrupted an order, so the test proves nothing")
	}
}
