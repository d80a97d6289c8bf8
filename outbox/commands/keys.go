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

// dispatchWithKey returns a function that dispatches a command with its idempotency key in the context. The handler's
// events are therefore stored under the key even if the bus lacks bus.Idempotent.
//
// That middleware sets the same key itself, and also ensures that a command that finished without an effect never has
// one. If a handler uses the key set here, the middleware is missing, and onMissingMiddleware is called.
func dispatchWithKey(b *bus.Bus, onMissingMiddleware func()) func(context.Context, bus.Command) (bus.Reply, error) {
	return func(ctx context.Context, c bus.Command) (bus.Reply, error) {
		request := append(append([]byte(c.Type), 0), c.Data...)
		ctx = aggregate.ContextWithIdempotencyKey(ctx, keyOf(c), aggregate.InScope(scopeOf(c)), aggregate.ForRequest(request))
		reply, err := b.Dispatch(ctx, c)
		if aggregate.KeyUsed(ctx) {
			onMissingMiddleware()
		}
		return reply, err
	}
}

func requestOf(secret []byte, c bus.Command) personal.Request {
	return personal.Request{Data: c.Data, Hash: func(data []byte) []byte { return requestHash(secret, c, data) }}
}

func requestHash(secret []byte, c bus.Command, data []byte) []byte {
	// As for a synchronous command, the precondition is not hashed: a retry with another expected version is still a
	// retry.
	h := hmac.New(sha256.New, secret)
	parts := [][]byte{[]byte("operation"), []byte(c.Type), data}
	if c.To != "" { // otherwise the address is part of the data
		parts = append(parts, []byte(c.To))
	}
	for _, part := range parts {
		var size [8]byte
		binary.BigEndian.PutUint64(size[:], uint64(len(part)))
		h.Write(size[:])
		h.Write(part)
	}
	return h.Sum(nil)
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
