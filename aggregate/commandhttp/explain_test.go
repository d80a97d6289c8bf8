package commandhttp_test

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
)

// A refusal produces the same problem for the first request, for a duplicate and for an operation.
func TestExplainRefusal(t *testing.T) {
	t.Parallel()
	var unknown []string
	f, q := newAsyncFixture(t, func(c *commandhttp.Config) {
		c.ExplainRefusal = func(code, text string) *commandhttp.Problem {
			detail, found := strings.CutPrefix(text, "account: ")
			if !found {
				unknown = append(unknown, code+": "+text)
				return nil
			}
			return &commandhttp.Problem{
				Kind: "funds", Field: "cents", Value: fmt.Sprint(len(text)), Detail: detail, Rule: code,
				Extensions: map[string]any{"seen": code},
			}
		}
	})
	for name, c := range map[string]struct {
		body string
		want map[string]any
	}{
		"declared": {`{"cents":3000}`, map[string]any{
			"type": "urn:bank:funds", "field": "cents", "value": "25", "detail": "not enough money", "rule": "funds", "seen": "funds", "remedy": "take less",
		}},
		"undeclared": {`{"cents":3000000}`, map[string]any{
			"type": "urn:bank:funds", "field": "cents", "value": "43", "detail": "amount is above the limit per call", "seen": "",
		}},
	} {
		t.Run(name, func(t *testing.T) {
			key := "Idempotency-Key: " + name
			first := f.send(t, http.MethodPost, withdrawals, c.body, key)
			first.expect(t, http.StatusUnprocessableEntity, c.want)
			again := f.send(t, http.MethodPost, withdrawals, c.body, key)
			if again.text != first.text || again.header.Get(commandhttp.ReplayedHeader) != "true" {
				t.Errorf("the duplicate got %v %s, want a replay of %s", again.header, again.text, first.text)
			}
			id := operationID(t, f.send(t, http.MethodPost, withdrawals, c.body, key, preferAsync))
			q.run(t.Context(), f.bus, id)
			op := f.send(t, http.MethodGet, "/operations/"+id.String(), "")
			op.expect(t, http.StatusOK, map[string]any{"state": "refused"})
			if p, _ := op.body["problem"].(map[string]any); !maps.Equal(p, first.body) {
				t.Errorf("got problem %v in the operation, want %v", p, first.body)
			}
			pushed, _ := f.listen(t, id).next(t)
			if p, _ := pushed.data["problem"].(map[string]any); !maps.Equal(p, first.body) {
				t.Errorf("got problem %v in the event, want %v", p, first.body)
			}
			if waited := f.send(t, http.MethodPost, withdrawals, c.body, key, preferAsync+", wait=1"); waited.status != first.status || waited.text != first.text {
				t.Errorf("async with wait: got %d %s, want %s", waited.status, waited.text, first.text)
			}
		})
	}
	if len(unknown) > 0 {
		t.Errorf("ExplainRefusal got unexpected refusals %q", unknown)
	}
}

// If ExplainRefusal returns nil, the registry decides. ExplainRefusal is not called for other errors.
func TestExplainRefusalFallsBackToRegistry(t *testing.T) {
	t.Parallel()
	var calls []string
	f, q := newAsyncFixture(t, func(c *commandhttp.Config) {
		c.ExplainRefusal = func(code, text string) *commandhttp.Problem {
			calls = append(calls, code+"|"+text)
			return nil
		}
	})
	for _, c := range []struct {
		code   string
		status float64
		kind   string
		calls  string
	}{
		{"funds", 422, "funds", "funds|why"}, {"other", 422, "rule", "other|why"},
		{"version", 412, "precondition", ""}, {"forbidden", 403, "forbidden", ""}, {"stream_closed", 409, "closed", ""},
		{"aggregate.exists", 409, "exists", "aggregate.exists|why"}, {"eventstore.taken", 409, "value-taken", "eventstore.taken|why"},
	} {
		calls = nil
		id := operationID(t, f.send(t, http.MethodPost, withdrawals, `{"cents":30}`, "Idempotency-Key: "+c.code, preferAsync))
		q.edit(id, func(op *bus.Operation) { op.State, op.Code, op.Reason = bus.OperationRefused, c.code, "why" })
		p, _ := f.send(t, http.MethodGet, "/operations/"+id.String(), "").body["problem"].(map[string]any)
		if p["type"] != "urn:bank:"+c.kind || p["status"] != c.status || strings.Join(calls, " ") != c.calls {
			t.Errorf("code %s: unexpected problem %v or ExplainRefusal calls %q", c.code, p, calls)
		}
	}
	for i, c := range []struct {
		reply  bus.Reply
		err    error
		status int
		kind   string
		calls  string
	}{
		{bus.Reply{}, errFunds, 422, "funds", "funds|" + errFunds.Error()},
		{bus.Reply{Refused: true}, errTooBig, 422, "rule", "|" + errTooBig.Error()},
		{bus.Reply{}, &aggregate.RefusedError{Code: "funds", Text: "why"}, 422, "funds", "funds|why"},
		{bus.Reply{}, errTooBig, 500, "fault", ""},
		{bus.Reply{}, eventstore.ErrBusy, 503, "busy", ""},
		{bus.Reply{}, &eventstore.DecodeError{Err: eventstore.ErrNewerVersion}, 503, "unavailable", ""},
		{bus.Reply{}, &aggregate.VersionError{Want: eventstore.Exactly(1), Have: 2}, 412, "precondition", ""},
		{bus.Reply{}, &eventstore.ClosedError{}, 409, "closed", ""},
	} {
		calls = nil
		f.handle = func(context.Context, scripted) (bus.Reply, error) { return c.reply, c.err }
		a := f.send(t, http.MethodPost, "/anything", `{}`, fmt.Sprint("Idempotency-Key: a", i))
		a.expect(t, c.status, map[string]any{"type": "urn:bank:" + c.kind})
		if strings.Join(calls, " ") != c.calls {
			t.Errorf("%v: got ExplainRefusal calls %q, want %q", c.err, calls, c.calls)
		}
	}
}

func TestErasedSubjectIsRefusedWithoutInternalDetails(t *testing.T) {
	t.Parallel()
	f := newFixture(t, nil)
	f.handle = func(context.Context, scripted) (bus.Reply, error) {
		return bus.Reply{}, fmt.Errorf("postgres: append: %w", privacy.ErrForgotten)
	}
	f.send(t, http.MethodPost, "/anything", `{}`, "Idempotency-Key: a").
		expect(t, http.StatusUnprocessableEntity, map[string]any{"detail": "the request has personal data of a person who was erased"})
}

// A problem type with a Code and without For matches the first refusal as well as its duplicates.
func TestProblemTypeMatchesByCode(t *testing.T) {
	t.Parallel()
	var calls []string
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) {
		c.Problems = commandhttp.NewProblems("urn:bank:", commandhttp.ProblemType{Name: "no-funds", Title: "Not enough money", Code: "funds"})
		c.ExplainRefusal = func(code, _ string) *commandhttp.Problem {
			calls = append(calls, code)
			return nil
		}
	})
	first := f.send(t, http.MethodPost, withdrawals, `{"cents":3000}`, "Idempotency-Key: a")
	first.expect(t, http.StatusUnprocessableEntity, map[string]any{"type": "urn:bank:no-funds", "rule": "funds"})
	if again := f.send(t, http.MethodPost, withdrawals, `{"cents":3000}`, "Idempotency-Key: a"); again.text != first.text {
		t.Errorf("the duplicate got %s, want %s", again.text, first.text)
	}
	if fmt.Sprint(calls) != "[funds funds]" {
		t.Errorf("got ExplainRefusal calls %q, want funds twice", calls)
	}
}
