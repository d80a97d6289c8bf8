package projection

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

//go:noinline
func panicWithSecret() { panic("hunter2") }

// The stack of a panic in a handler or fold is logged once, without the panic value.
func TestStackOfAPanicIsLogged(t *testing.T) {
	t.Parallel()
	v := counts("panicking")
	v.Folds = []Fold[string, count]{On(ByStream, func(s count, _ Event[added]) count { panicWithSecret(); return s })}
	p := loggingProjection("falls_over", func(context.Context, pgx.Tx, Event[added]) error { panicWithSecret(); return nil })
	w := newFixture(t, v, p)
	w.append("s", added{1})
	for _, d := range []Definition{v, p} {
		var l livetest.LogBuffer
		w.start(w.runner(Config{Attempts: 1, Logger: l.Logger()}, d))
		livetest.Eventually(t, "the panic and the parked key are logged", func() bool {
			return strings.Contains(l.String(), "partition key parked") && strings.Contains(l.String(), "handler panicked")
		})
		text := l.String()
		if strings.Count(text, "handler panicked") != 1 || strings.Count(text, "projection.panicWithSecret") != 1 || !strings.Contains(text, "level=ERROR") {
			t.Errorf("want one error with the stack, got: %s", text)
		}
		if strings.Contains(text, "hunter2") {
			t.Errorf("the panic value is in the log: %s", text)
		}
	}
}

// The reason of a stop keeps the value, because the event has no dead letter.
func TestStopDoesNotLogThePanicValue(t *testing.T) {
	t.Parallel()
	v := tallyView(1, func(Event[added]) { panicWithSecret() })
	w := newFixture(t, v)
	w.append("s", added{1})
	var l livetest.LogBuffer
	r := w.runner(Config{OnFailure: Stop, Attempts: 1, Logger: l.Logger()}, v)
	w.start(r)
	if reason := awaitStopped(t, r, 0); !strings.Contains(reason, "panicked: hunter2") {
		t.Errorf("got the reason %q, want the panic's value", reason)
	}
	livetest.Eventually(t, "the stop is logged", func() bool { return strings.Contains(l.String(), "consumer stopped") })
	if text := l.String(); strings.Contains(text, "hunter2") || !strings.Contains(text, "panicked: string") {
		t.Errorf("want the panic's type without its value, got: %s", text)
	}
}
