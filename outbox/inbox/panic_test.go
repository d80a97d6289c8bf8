package inbox

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

//go:noinline
func panicWithSecret() { panic("hunter2") }

// The stack trace of a handler's panic is logged once, without the panic value.
func TestPanicStackIsLogged(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	var l livetest.LogBuffer
	cfg := fx.config()
	cfg.Attempts, cfg.Logger = 3, l.Logger()
	fx.start(fx.inbox(cfg, func(context.Context, pgx.Tx, Message) error { panicWithSecret(); return nil }))
	fx.broker.send(fx.pub.next(1).event())
	fx.eventually("the key is parked", func() bool { return strings.Contains(l.String(), "partition key parked") })
	text := l.String()
	if strings.Count(text, "handler panicked") != 1 || strings.Count(text, "inbox.panicWithSecret") != 1 || !strings.Contains(text, "level=ERROR") {
		t.Errorf("want one error record with the stack trace, got %s", text)
	}
	if strings.Contains(text, "hunter2") {
		t.Errorf("the log contains the panic value: %s", text)
	}
}
