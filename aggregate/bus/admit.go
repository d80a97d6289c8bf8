package bus

import (
	"context"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/internal/instrument"
)

type admittedKey struct{}

// Admitted returns a context in which [Admit] skips the gate. Use it when the request was admitted before the command
// existed, for example by an HTTP server before it read the body.
func Admitted(ctx context.Context) context.Context {
	return context.WithValue(ctx, admittedKey{}, true)
}

// Admit returns middleware that sheds load. It asks gate to admit each command, by the command's class and tenant. A
// rejected command fails with an [*admission.OverloadedError]. It is not executed, and its idempotency key stays
// unused.
//
// Commands sent by a running handler or under [Admitted] skip the gate. So does a command that is already past its
// deadline, because only its expiry remains to be stored. A command that reaches its deadline while it waits at the
// gate is rejected.
func Admit(gate *admission.Gate) Middleware {
	requireArg(gate != nil, "admit", "the gate is nil: pass the result of admission.New")
	return func(next Handler) Handler {
		return func(ctx context.Context, c *Command) (reply Reply, err error) {
			if ctx.Value(admittedKey{}) != nil || c.PastDeadline(c.now()) {
				return next(ctx, c)
			}
			if c.state != nil {
				ctx = instrument.ForBus(ctx, c.state.bus) // the gate reports rejections to the App of the bus
			}
			pass, err := gate.Admit(ctx, admission.Request{Class: c.Class, Tenant: c.Metadata.Tenant})
			if err != nil {
				return Reply{}, err
			}
			defer func() { pass.Done(err) }()
			return next(Admitted(ctx), c)
		}
	}
}
