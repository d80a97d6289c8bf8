package overview_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The rows of instances, as (state, progress, seconds from the start to the end or the latest change).
const (
	paidOrder     = `'completed', '{}', 5`
	labelledOrder = `'running', '{"steps":[{"name":"label:acme","state":"done"}],"extra":{"nesting:":"seller:label"}}', 5`
	unlabelled    = `'compensated', '{"steps":[],"extra":{"outcome:":"refusal label"}}', 1`
	shippingOrder = `'running', '{"steps":[{"name":"pay","state":"done"}]}', 5`
	waitingOrder  = `'running', '{"steps":[{"name":"pay","state":"waiting"}]}', 0`
	expiredOrder  = `'compensated', '{"steps":[{"name":"pay","text":"no outcome within 15m0s"}],"extra":{"outcome:":"refusal pay"}}', 900`
	declinedOrder = `'compensated', '{"steps":[{"name":"pay","text":"refused (declined): secret"}],"extra":{"outcome:":"refusal pay"}}', 1`
	calledOff     = `'compensated', '{"extra":{"outcome:":"cancelled"}}', 60`
)

// orders inserts n instances that have started between two numbers of minutes ago. One in every has the row exception.
func orders(n, from, to int, usual string, every int, exception string) string {
	return fmt.Sprintf(`
INSERT INTO sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by, began, started_at, changed_at, ended_at)
SELECT 'checkout', gen_random_uuid(), 1, 1, 'process', state, progress::bytea, '', '', gen_random_uuid(), n, at, at + took * interval '1 s',
       CASE WHEN state <> 'running' THEN at + took * interval '1 s' END
  FROM generate_series(1, %[1]d) n, LATERAL (SELECT now() - (%[2]d - (%[2]d - %[3]d)::float8 * n / (%[1]d + 1)) * interval '1 min' AS at) t,
       (VALUES (false, %[4]s), (true, %[6]s)) v(rare, state, progress, took)
 WHERE rare = (n %% %[5]d = 0)`, n, from, to, usual, every, exception)
}

func TestSagaThatHasStoppedCompleting(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newSystem(t)
	s.exec(consumer("saga-checkout", "saga", 1), consumer("saga-checkout-replies", "saga", 1))
	all := func(n, from, to int, row string) string { return orders(n, from, to, row, 1, row) }
	type history = []string
	good := orders(99, 3000, 2000, paidOrder, 4, expiredOrder)
	const ofAcme = "UPDATE sagas SET tenant = 'acme'"
	busy := orders(300, 60, 15, paidOrder, 4, expiredOrder)
	for name, c := range map[string]struct {
		history history
		want    string
	}{
		"broken webhook": {history{good, all(38, 30, 15, expiredOrder), all(40, 15, 0, waitingOrder)},
			"Saga checkout has stopped completing: 38 of its latest 38 instances were compensated, against 24% before. " +
				"Of these, 38 reached the deadline at step pay (code missed_deadline)."},
		"every card is declined":         {history{all(10, 9, 5, paidOrder), all(45, 5, 1, declinedOrder)}, "45 were refused at step pay (code declined)"},
		"every order is cancelled":       {history{good, all(45, 9, 2, calledOff)}, "45 were cancelled"},
		"a few orders need no payment":   {history{good, orders(140, 30, 1, declinedOrder, 50, paidOrder)}, "138 of its latest 140"},
		"broken webhook beside declines": {history{good, orders(80, 45, 15, expiredOrder, 10, declinedOrder), orders(40, 15, 1, waitingOrder, 10, declinedOrder)}, "missed_deadline"},
		"an outage of a day":             {history{good, all(3000, 1440, 1, declinedOrder)}, "of a sample of"},
		"earlier orders still ship":      {history{good, orders(400, 900, 10, shippingOrder, 9, declinedOrder), all(45, 10, 1, declinedOrder)}, "45 of its latest 45"},
		"most carts are abandoned":       {history{orders(300, 900, 60, expiredOrder, 3, paidOrder), all(80, 60, 15, expiredOrder)}, "80 of its latest 80"},
		"one tenant's webhook":           {history{good, all(38, 60, 15, expiredOrder), ofAcme, busy}, "for tenant acme: 38 of its latest 38"},

		"one tenant has left":          {history: history{good, all(38, 200, 100, expiredOrder), ofAcme, busy}},
		"a quarter of abandoned carts": {history: history{orders(800, 200, 15, paidOrder, 4, expiredOrder)}},
		"only abandoned carts end":     {history: history{good, orders(200, 25, 15, paidOrder, 4, expiredOrder)}},
		"the same after a flash sale":  {history: history{good, orders(6000, 25, 15, paidOrder, 4, expiredOrder)}},
		"the same after one batch":     {history: history{good, orders(200, 15, 15, paidOrder, 4, expiredOrder)}},
		"a quiet night":                {history: history{good, all(4, 400, 15, expiredOrder)}},
		"a new saga":                   {history: history{all(2, 40, 30, paidOrder), all(300, 30, 1, declinedOrder)}},
		"a saga that rarely completes": {history: history{orders(600, 900, 60, expiredOrder, 12, paidOrder), all(300, 60, 15, expiredOrder)}},
		"orders ship once a day":       {history: history{good, orders(600, 900, 1, shippingOrder, 10, declinedOrder)}},
		"children are past the step":   {history: history{good, orders(600, 900, 1, labelledOrder, 10, unlabelled)}},
		"approvals wait for Monday":    {history: history{good, orders(600, 900, 1, waitingOrder, 10, declinedOrder)}},
		"repaired":                     {history: history{good, all(38, 30, 15, expiredOrder), all(1, 9, 8, paidOrder), all(2, 8, 1, declinedOrder)}},
		"repaired, and not yet sent":   {history: history{good, all(45, 30, 9, declinedOrder), all(1, 9, 8, shippingOrder)}},
		"no longer used":               {history: history{good, all(45, 90, 70, declinedOrder)}},
	} {
		s.exec(append(history{"DELETE FROM sagas"}, c.history...)...)
		problems := onlySuspicions(t, s.read())
		switch {
		case c.want == "" && len(problems) == 0:
		case c.want == "" || len(problems) != 1 || problems[0].Kind != overview.NotCompleting || !strings.Contains(problems[0].Summary, c.want):
			t.Errorf("%s: got %+v, want %q", name, problems, c.want)
		case strings.Contains(problems[0].Summary+problems[0].Remedy, "secret"):
			t.Errorf("%s: a stored reason is outside Detail: %+v", name, problems[0])
		}
	}
}

// onlySuspicions returns the suspicions of a reading that must be OK and healthy.
func onlySuspicions(t *testing.T, r overview.Reading) []overview.Problem {
	t.Helper()
	if status, summary := r.Headline(); status != overview.OK || overview.FirstBlockingProblem(r) != nil {
		t.Errorf("got %s: %s, want OK", status, summary)
	}
	return r.Suspicions()
}
