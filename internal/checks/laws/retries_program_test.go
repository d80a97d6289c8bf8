package laws

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"
	"pgregory.net/rapid"
)

// The ways by which a request reaches its command.
const (
	retrySend         = "Send"
	retryQueue        = "queue"
	retryEndpoint     = "endpoint"
	retryMiddleware   = "middleware"
	retryTx           = "transaction"
	retryMiddlewareTx = "transaction behind the middleware"
	retryInbox        = "inbox"
)

// The points at which an attempt can be interrupted.
const (
	retryCalled   = "before the append"
	retryStored   = "after the append"
	retryAnswered = "before the answer arrives"
)

var (
	retryRoutes = []string{retrySend, retryQueue, retryEndpoint, retryMiddleware, retryTx, retryMiddlewareTx, retryInbox}
	retryForms  = []string{"decided", "handled", "transacted"}
	retryPoints = []string{"", retryCalled, retryStored, retryAnswered}
)

// retryProgram is a sequence of requests to one account.
type retryProgram struct {
	Account  string
	Requests []retryRequest
}

// retryRequest is a payment, which gets the account's next invoice number.
type retryRequest struct {
	Key, Route, Form string
	// Needs is the number of invoices that the account must have. The payment is refused before that.
	Needs    int
	Attempts []retryAttempt
}

type retryAttempt struct {
	// New selects the release whose command has further fields.
	New bool
	// Others is the number of payments that others make before the attempt.
	Others    int
	Interrupt string
}

// retryAnswer is what the sender of a request learns.
type retryAnswer struct {
	Refused bool
	retryReceipt
}

type retryReceipt struct {
	Invoice int
	Ticket  string
}

func retryDrawProgram(t *rapid.T, account string, maxRequests int) retryProgram {
	p := retryProgram{Account: account}
	for n := range rapid.IntRange(1, maxRequests).Draw(t, "requests") {
		r := retryRequest{
			Key:   fmt.Sprint(account, "-", n),
			Route: rapid.SampledFrom(retryRoutes).Draw(t, "route"),
			Form:  rapid.SampledFrom(retryForms).Draw(t, "form"),
		}
		if r.keepsRefusals() && rapid.Bool().Draw(t, "may be refused") {
			r.Needs = rapid.IntRange(1, 2*n+3).Draw(t, "needs")
		}
		for range rapid.IntRange(2, 3).Draw(t, "attempts") {
			r.Attempts = append(r.Attempts, retryAttempt{
				New: rapid.Bool().Draw(t, "new release"), Others: rapid.IntRange(0, 2).Draw(t, "others"), Interrupt: rapid.SampledFrom(retryPoints).Draw(t, "interrupt"),
			})
		}
		r.Attempts[len(r.Attempts)-1].Interrupt = ""
		p.Requests = append(p.Requests, r)
	}
	return p
}

func (r retryRequest) sellsTicket() bool { return r.Route == retryTx || r.Route == retryMiddlewareTx }

// keepsRefusals reports false for the two exceptions of the law: a refusal that is rolled back, and one under a derived key.
func (r retryRequest) keepsRefusals() bool { return !r.sellsTicket() && r.Route != retryInbox }

// body is the request in both releases.
func (r retryRequest) body() []byte {
	return fmt.Appendf(nil, `{"Pay":{"Ref":%q,"Needs":%d,"Lines":[{"Cents":40},{"Cents":0}]}}`, r.Key, r.Needs)
}

// retryPerformer makes attempt n of a request. It returns nil if the attempt was interrupted.
type retryPerformer func(ctx context.Context, account string, r retryRequest, n int) (*retryAnswer, error)

// run makes all attempts, and returns an error if the law does not hold.
func (p retryProgram) run(ctx context.Context, w *retryWorld, perform retryPerformer) error {
	ctx = w.context(ctx)
	answers := map[string][]retryAnswer{}
	for _, r := range p.Requests {
		for n, attempt := range r.Attempts {
			for range attempt.Others {
				if _, err := w.releases[false].Send(ctx, p.Account, retryDecided[retryOld]{}); err != nil {
					return err
				}
			}
			answer, err := perform(ctx, p.Account, r, n)
			if err != nil {
				return fmt.Errorf("attempt %d of %+v has failed: %w", n, r, err)
			}
			if answer != nil {
				answers[r.Key] = append(answers[r.Key], *answer)
			}
		}
	}
	invoices, err := w.invoices(ctx, p.Account)
	if err != nil {
		return err
	}
	for _, r := range p.Requests {
		if err := r.judge(ctx, w.pool, invoices, answers[r.Key]); err != nil {
			return fmt.Errorf("%+v: %w", r, err)
		}
	}
	return nil
}

// judge is the oracle. It compares a request's answers with the account's events and the application's own tables.
func (r retryRequest) judge(ctx context.Context, pool *pgxpool.Pool, invoices []retryPaid, answers []retryAnswer) error {
	want, payments := retryAnswer{Refused: true}, 0
	for i, e := range invoices {
		if e.Ref == r.Key {
			want = retryAnswer{retryReceipt: retryReceipt{i + 1, e.Ticket}}
			payments++
		}
	}
	var tickets, charges int
	const sql = "SELECT (SELECT count(*) FROM tickets WHERE ref = $1), (SELECT count(*) FROM charges WHERE ref = $1)"
	if err := pool.QueryRow(ctx, sql, r.Key).Scan(&tickets, &charges); err != nil {
		return err
	}
	switch {
	case payments > 1, payments == 0 && r.Needs == 0:
		return fmt.Errorf("it has paid %d times", payments)
	case r.sellsTicket() && tickets != payments:
		return fmt.Errorf("it has sold %d tickets for %d payments", tickets, payments)
	case r.Form == "handled" && charges != 1:
		return fmt.Errorf("the provider has charged %d times", charges)
	case len(answers) == 0, slices.ContainsFunc(answers, func(a retryAnswer) bool { return a != want }):
		return fmt.Errorf("it got the answers %+v, want only %+v", answers, want)
	}
	return nil
}
