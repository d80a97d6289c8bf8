// Package admission sheds load, so that an overloaded server keeps answering in time.
//
// # Protect commands
//
// Add a gate to the App's command bus. Its zero [Config] suits most services.
//
//	gate, err := admission.New(admission.Config{})
//	if err != nil {
//		return err
//	}
//	app := daybook.New(pool, daybook.Config{Middleware: []bus.Middleware{bus.Admit(gate)}})
//
//	// After registration:
//	_, err = app.Send(ctx, "12A", Reserve{}, bus.WithClass(admission.Critical))
//
// For an HTTP API, also set commandhttp.Config.Gate. Requests are then rejected before their bodies are read.
//
// # The queue
//
// A [Gate] limits how many requests run at once and holds a few more in a short queue. It rejects the rest before they
// do any work, with an [*OverloadedError] that says when to retry.
//
// The short queue matters. Suppose that a server can handle 100 requests a second, receives 120, and has clients that
// time out after a second. Over one minute, an unbounded queue serves about 7% of them in time. A queue of 20 serves
// about 83%, each within 0.21 s.
//
// # Protect other work
//
// A gate can protect any code. Call [Gate.Admit] before the work and [Pass.Done] after it.
//
//	pass, err := gate.Admit(ctx, admission.Request{Class: admission.Bulk, Tenant: "acme"})
//	if err != nil {
//		return err
//	}
//	defer func() { pass.Done(err) }()
//
// # Scheduling
//
// The concurrency limit adapts to the measured latency, with the algorithm of failsafe-go's adaptivelimiter. It falls
// when more concurrency makes requests slower. [Config] can bound or fix it.
//
// Queued requests are admitted by [Class]: [Critical], then [Normal], then [Bulk]. Within a class, tenants take turns,
// and each tenant's requests run in arrival order. A full queue rejects the lowest class first. A request also leaves
// the queue when it has waited too long, its context ends, or it can no longer meet its deadline.
//
// # Guarantees
//
//   - Admit returns either a [Pass] or an error. A rejected request has not run.
//   - No request is admitted beyond the limit, except those of class [Operator]. Lowering the limit interrupts nothing.
//   - Requests wait only while every slot is in use.
//   - Config.Queue bounds the number of waiting requests and the gate's memory, however many tenants there are.
//   - A tenant with any number of queued requests delays another tenant of the same class by one turn.
//
// To monitor a gate, use [Gate.Stats] or Config.Observer.
package admission
