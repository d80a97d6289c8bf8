package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/ops/sagatools"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// awaitSentence waits until the explanation of the signup contains text.
func awaitSentence(t *testing.T, app *daybooktest.App, text string) (e admin.Explanation) {
	t.Helper()
	livetest.Eventually(t, "the explanation contains "+text, func() bool {
		e, _ = admin.Explain(t.Context(), app.Pool, "signup", "42")
		return strings.Contains(e.Sentence, text)
	}, func() string { return e.Sentence })
	return e
}

func failPermanently(context.Context, signup, saga.Invocation) (signup, error) {
	return signup{}, bus.Permanent(errors.New("no such account"))
}

func TestExplainCallThatMissesItsDeadline(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	started, release := make(chan struct{}, 100), make(chan struct{})
	hang := func(ctx context.Context, s signup, _ saga.Invocation) (signup, error) {
		started <- struct{}{}
		select {
		case <-release:
		case <-ctx.Done():
		}
		return s, ctx.Err()
	}
	var undos callLog[signup]
	app := startSignup(t, signupSaga(saga.Step[signup]{Name: "charge", Do: saga.Call(hang, nil), Undo: saga.Call(undos.record, nil), Deadline: time.Hour}))
	livetest.Eventually(t, "the call runs", func() bool { return len(started) > 0 })
	awaitSentence(t, app, " and is running") // known once the call has run for a second

	livetest.Exec(t, app.Pool, "UPDATE daybook.timers SET due_at = now(), visible_at = now() WHERE name LIKE '%charge/deadline'")
	const cause = ", because charge missed its deadline (no outcome within 1h0m0s)"
	e := awaitSentence(t, app, "is being compensated"+cause)
	if c := e.Commands[0]; !c.Closed || sagatools.WhereText(c, e.At) != "is running" {
		t.Errorf("got %+v, which %s; want a closed command that is running", c, sagatools.WhereText(c, e.At))
	}
	close(release)
	awaitSentence(t, app, cause+"; undone: charge.")
}

func TestExplainCauseOfCompensation(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var undos callLog[signup]
	step := saga.Step[signup]{Name: "charge", Do: saga.Call(failPermanently, nil), Undo: saga.Call(undos.record, nil)}
	e := awaitSentence(t, startSignup(t, signupSaga(step)), "no such account); undone: charge.")
	if !strings.Contains(e.Sentence, "because charge was given up (") {
		t.Errorf("got %s, want the step that was given up", e)
	}

	step.Do = saga.Call(func(context.Context, signup, saga.Invocation) (int, error) {
		return 0, bus.RetryAfter(time.Second, errors.New("down"))
	}, nil)
	step.Retry = saga.Retry{Attempts: 1000}
	app := startSignup(t, signupSaga(step))
	awaitRow(t, app, "daybook.sagas")
	operator, apply := operate(t, app)
	apply(operator.Cancel(t.Context(), admin.Of("signup", "42")))
	awaitSentence(t, app, "because an operator cancelled it (test); undone: charge.")
}

func TestSuggestedAnswerToACallIsAccepted(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for flags, fold := range map[string]func(signup, signup) signup{"": nil, " --event result --payload RESULT_JSON": takeResult} {
		app := startSignup(t, signupSaga(saga.Step[signup]{Name: "charge", Do: saga.Call(failPermanently, fold), Pivot: true}))
		got := awaitSentence(t, app, "is stuck at charge").Problems[0].Commands
		if want := "daybook saga answer signup 42 --step charge --reason WHY" + flags; !slices.Contains(got, want) {
			t.Errorf("got %q, want %q among them", got, want)
		}
		var answer admin.HandAnswer
		if flags != "" {
			answer = admin.HandAnswer{Type: "result", Payload: []byte(`{"Customer":"customer-42"}`)}
		}
		operator, apply := operate(t, app)
		apply(operator.Answer(t.Context(), admin.Of("signup", "42"), "charge", answer))
	}
}

func TestLogOfAFailingCall(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	start := func(failure error) (*daybooktest.App, *livetest.LogBuffer) {
		log := new(livetest.LogBuffer)
		return startSignupWith(t, daybook.Config{Logger: log.Logger()}, saga.CallOn("welcome", CustomerType.Catalog(),
			func(context.Context, saga.Event[Registered], saga.Invocation) error { return failure })), log
	}
	wantLog := func(app *daybooktest.App, log *livetest.LogBuffer, text string) {
		t.Helper()
		livetest.Eventually(t, "the log contains "+text, func() bool { return strings.Contains(log.String(), text) }, log.String)
		key := livetest.QueryValue[string](t, app.Pool, "SELECT key FROM daybook.outbox WHERE topic = 'commands'")
		correlation := livetest.QueryValue[string](t, app.Pool, "SELECT correlation_id FROM daybook.outbox WHERE topic = 'commands'")
		if got := log.String(); strings.Contains(got, key) || !strings.Contains(got, "correlation="+correlation+" ") {
			t.Errorf("got the log %s, want the correlation ID %q and not the key %s", got, correlation, key)
		}
	}
	const pointer = "see `daybook status`, or `daybook saga why`"
	app, log := start(bus.RetryAfter(time.Hour, errors.New("down")))
	wantLog(app, log, pointer)
	livetest.Eventually(t, "health points to the error", func() bool { return strings.Contains(fmt.Sprintf("%+v", app.Health(t.Context())), pointer) })

	app, log = start(bus.Permanent(errors.New("cannot reach ada@example.com")))
	wantLog(app, log, "letter=")
	if strings.Contains(log.String(), "ada@example.com") {
		t.Errorf("got the log %s, want no personal value", log)
	}
}
