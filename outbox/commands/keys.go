package commands

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

func keyOf(c bus.Command) string {
	if c.Key == "" {
		return c.ID.String()
	}
	return c.Key
}

// scopeOf returns the command's scope. Like the bus, it derives an empty scope from the metadata.
func scopeOf(c bus.Command) string {
	if c.Scope == "" {
		return aggregate.ScopeOf(c.Metadata)
	}
	return c.Scope
}

// hasCallerKey reports whether a command has an idempotency key other than its ID.
func hasCallerKey(c bus.Command) bool { return keyOf(c) != c.ID.String() }

// dispatchWithKey dispatches a command with its idempotency key in the context. The handler's events are therefore
// stored under the key even if the bus lacks bus.Idempotent.
//
// That middleware sets the same key itself, and also ensures that a command that finished without an effect never has
// one. If a handler uses the key set here, the middleware is missing, which is logged and reported by Health.
func (d *Dispatcher) dispatchWithKey(ctx context.Context, c bus.Command) (bus.Reply, error) {
	request := append(append([]byte(c.Type), 0), c.Data...)
	ctx = aggregate.ContextWithIdempotencyKey(ctx, keyOf(c), aggregate.InScope(scopeOf(c)), aggregate.ForRequest(request))
	reply, err := d.bus.Dispatch(ctx, c)
	if aggregate.KeyUsed(ctx) && !d.lacksIdempotent.Swap(true) {
		d.log.Error("dispatcher: the bus is misconfigured", "reason", noIdempotent)
	}
	return reply, err
}

// requestOf returns the request that identifies c under its key. As for a synchronous command, the expected version is
// not part of it, so a retry may change that.
func requestOf(secret []byte, c bus.Command) personal.Request {
	return personal.Request{Data: c.Data, Hash: func(data []byte) []byte {
		h := hmac.New(sha256.New, secret)
		parts := [][]byte{[]byte("operation"), []byte(c.Type), data}
		if c.To != "" { // otherwise the address is part of the data
			parts = append(parts, []byte(c.To))
		}
		for _, part := range parts {
			h.Write(binary.BigEndian.AppendUint64(make([]byte, 0, 8), uint64(len(part))))
			h.Write(part)
		}
		return h.Sum(nil)
	}}
}

// producedOutcome reports whether the stored request hash of a successful outcome belongs to c. It is used when no
// handler can be called, so it tries each form in which a handler could have stored c.
func producedOutcome(c bus.Command, stream string, secret, stored []byte) (bool, error) {
	hash := func(request []byte) []byte { return keydetail.Hash(secret, scopeOf(c), keyOf(c), request) }
	for _, operation := range []string{"handle " + stream, "transact"} {
		for _, detail := range [][]byte{nil, keydetail.Target(c.Target)} {
			request := fmt.Appendf(nil, "%s\x00%s\x00%s%s", operation, c.Type, c.Data, detail)
			if same, err := personal.ParseRequest(request, hash).Matches(stored); same || err != nil {
				return same, err
			}
		}
	}
	return false, nil
}
