package dispatch

import (
	"context"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/outbox/commands"
)

func TestRefusalOfAClosedCommandSaysWhetherItMayHaveBegun(t *testing.T) {
	t.Parallel()
	f := newSagaFixture(t)
	f.onAnything(func(context.Context, anything) (bus.Reply, error) {
		return bus.Reply{}, bus.RetryAfter(time.Hour, errDown)
	})
	sendClosed := func(text string) flow.Command {
		c := f.newCommand(anything{text})
		f.insertRow(c)
		f.closeSteps(c)
		f.enqueue(c)
		return c
	}
	want := func(name string, c flow.Command, effect refusals.Effect) {
		t.Helper()
		if r := f.awaitReply(c, flow.ReplyRefused); r.Code != commands.CodeSagaOver || r.Effect != effect {
			t.Errorf("%s: got the code %q and the effect %q, want %q and %q", name, r.Code, r.Effect, commands.CodeSagaOver, effect)
		}
	}
	inherited := sendClosed("inherited")
	f.run(Config{})
	want("sent before the takeover", inherited, refusals.Unknown)
	want("sent after the takeover", sendClosed("fresh"), refusals.NoEffect)

	failed := f.newCommand(anything{"failed"})
	f.insertAndEnqueue(failed)
	f.awaitFailures(failed.ID, 1)
	f.closeSteps(failed)
	f.enqueue(failed) // a resend ends the wait for the retry
	want("closed after a failed attempt", failed, refusals.Interrupted)
}
