package laws

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// retryOpenWorld migrates a database for the old release, and then for the new one.
func retryOpenWorld(t *testing.T, tenant string, planted retryFault) *retryWorld {
	w, err := retryNewWorld(pgtest.New(t), tenant, planted)
	livetest.Check(t, err)
	t.Cleanup(w.close)
	livetest.Exec(t, w.pool, `
CREATE TABLE tickets (ref text);
CREATE TABLE charges (ref text, command text, PRIMARY KEY (ref, command));
CREATE TABLE messages (n serial PRIMARY KEY, id text, metadata jsonb, payload bytea)`)
	for _, isNew := range []bool{false, true} {
		livetest.Check(t, w.releases[isNew].Migrate(t.Context()))
		_, err := w.releases[isNew].Open(t.Context())
		livetest.Check(t, err)
	}
	if tenant != "" {
		apptest.AddTenant(t, w.releases[true].App, tenant)
	}
	return w
}

func (w *retryWorld) startWorkers(t *testing.T) {
	for _, a := range w.releases {
		livetest.Start(t, func(ctx context.Context) error { return a.Run(ctx) })
	}
}

// retryRollout is a request that one release begins, the other repeats, and the first repeats again.
func retryRollout(route, form, interrupt string, newFirst bool) retryProgram {
	account := strings.NewReplacer(" ", "").Replace(fmt.Sprint(route, form, interrupt, newFirst))
	return retryProgram{account, []retryRequest{{Key: account, Route: route, Form: form, Attempts: []retryAttempt{
		{New: newFirst, Interrupt: interrupt}, {New: !newFirst, Others: 1}, {New: newFirst, Others: 1},
	}}}}
}

// Law 6: a request that is repeated with its key takes effect once, and gets its first outcome.
func TestRepeatedRequestTakesEffectOnce(t *testing.T) {
	for _, tenant := range []string{"", "acme"} {
		t.Run("tenant "+tenant, func(t *testing.T) {
			w := retryOpenWorld(t, tenant, "")
			w.startWorkers(t)
			accounts := 0
			check(t, 500, func(t *rapid.T) {
				accounts++
				if err := retryDrawProgram(t, fmt.Sprint("a", accounts), 4).run(t.Context(), w, w.perform); err != nil {
					t.Fatal(err)
				}
			})
			for _, route := range retryRoutes {
				for _, form := range retryForms {
					if err := retryRollout(route, form, retryAnswered, tenant != "").run(t.Context(), w, w.perform); err != nil {
						t.Error(err)
					}
				}
			}
		})
	}
}

// retryFault is a mistake that the program makes in place of the library.
type retryFault string

const (
	retryNewKey           retryFault = "each attempt has a new key"
	retryNewID            retryFault = "each attempt has a new command ID"
	retryWholeBytes       retryFault = "zero fields are compared"
	retryCommitsDuplicate retryFault = "a duplicate commits its transaction"
	retryLaterState       retryFault = "a duplicate answers from a later state"
	retryOtherContext     retryFault = "an inbox derives no key"
)

func TestRetryLawFindsPlantedFaults(t *testing.T) {
	testscale.Long(t)
	for fault, c := range map[retryFault]struct{ route, want string }{
		retryNewKey:           {retryEndpoint, "has paid 3 times"},
		retryNewID:            {retrySend, "has charged 3 times"},
		retryWholeBytes:       {retryQueue, "was used for another request"},
		retryCommitsDuplicate: {retryMiddlewareTx, "has sold 3 tickets for 1 payments"},
		retryLaterState:       {retryMiddleware, "got the answers"},
		retryOtherContext:     {retryInbox, "has paid 3 times"},
	} {
		t.Run(string(fault), func(t *testing.T) {
			w := retryOpenWorld(t, "", fault)
			w.startWorkers(t)
			apptest.WantError(t, retryRollout(c.route, "handled", retryAnswered, false).run(t.Context(), w, w.perform), c.want)
		})
	}
}

const retryOrderVariable = "LAWS_RETRY_ORDER"

// retryOrder is the attempt that a child makes, and retryReport is how it ends.
type (
	retryOrder struct {
		Tenant, Account string
		Request         retryRequest
		Attempt         int
	}
	retryReport struct {
		Answer *retryAnswer
		Error  string
	}
)

// retryChild makes one attempt. It reports its answer or its interruption, and then waits to be killed.
func retryChild(ctx context.Context, worker livetest.Worker) error {
	var order retryOrder
	if err := json.Unmarshal([]byte(os.Getenv(retryOrderVariable)), &order); err != nil {
		return err
	}
	w, err := retryNewWorld(worker.Pool, order.Tenant, "")
	if err != nil {
		return err
	}
	report := func(answer *retryAnswer, err error) {
		r := retryReport{Answer: answer}
		if err != nil {
			r.Error = err.Error()
		}
		line, _ := json.Marshal(r) // it has only numbers and strings
		fmt.Printf("report %s\n", line)
		<-ctx.Done()
	}
	w.interrupt = func() { report(nil, nil) }
	w.armed.Store(&order.Request.Attempts[order.Attempt].Interrupt) // the workers may find the command of a killed process at once
	if route := order.Request.Route; route == retryQueue || route == retryInbox {
		go func() { report(nil, w.releases[order.Request.Attempts[order.Attempt].New].Run(ctx)) }()
	}
	report(w.perform(w.context(ctx), order.Account, order.Request, order.Attempt))
	return nil
}

func TestRepeatedRequestTakesEffectOnceWithKills(t *testing.T) {
	testscale.Long(t)
	w := retryOpenWorld(t, "acme", "")
	inChild := func(_ context.Context, account string, r retryRequest, n int) (*retryAnswer, error) {
		order, err := json.Marshal(retryOrder{w.tenant, account, r, n})
		livetest.Check(t, err)
		child := livetest.Spawn(t, livetest.Child{DB: w.pool, Role: "retries", Env: []string{retryOrderVariable + "=" + string(order)}})
		var report retryReport
		livetest.Check(t, json.Unmarshal([]byte(strings.TrimPrefix(child.WaitForLine("report "), "report ")), &report))
		child.Kill()
		child.Wait()
		if report.Error != "" {
			return nil, fmt.Errorf("in the child: %s", report.Error)
		}
		return report.Answer, nil
	}
	for i, route := range retryRoutes {
		livetest.Check(t, retryRollout(route, retryForms[i%len(retryForms)], retryStored, false).run(t.Context(), w, inChild))
	}
	accounts := 0
	check(t, 100, func(t *rapid.T) {
		accounts++
		if err := retryDrawProgram(t, fmt.Sprint("a", accounts), 2).run(t.Context(), w, inChild); err != nil {
			t.Fatal(err)
		}
	})
}
