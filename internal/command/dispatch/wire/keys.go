package wire

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/forms"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

var aggregates = inner.Of(new(aggregate.Work))

// KeyOf returns the idempotency key of c, which is its ID unless the sender set one.
func KeyOf(c bus.Command) string {
	if c.Key == "" {
		return c.ID.String()
	}
	return c.Key
}

// ScopeOf returns the command's scope. Like the bus, it derives an empty scope from the metadata.
func ScopeOf(c bus.Command) string {
	if c.Scope == "" {
		return aggregates.ScopeOf(c.Metadata)
	}
	return c.Scope
}

// HasCallerKey reports whether a command has an idempotency key other than its ID.
func HasCallerKey(c bus.Command) bool { return KeyOf(c) != c.ID.String() }

// RequestOf returns the request that identifies c under its key. As for a synchronous command, the expected version is
// not part of it, so a retry may change that.
func RequestOf(secret []byte, c bus.Command) personal.Request {
	return personal.Request{Encodings: keydetail.Compared(&c, c.Data), Hash: func(data []byte) []byte {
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

// ProducedOutcome reports whether the stored request hash of a successful outcome belongs to c. It is used when no
// handler can be called, so it tries each form in which a handler could have stored c.
func ProducedOutcome(tenant string, c bus.Command, stream string, secret, stored []byte) (bool, error) {
	hash := func(request []byte) []byte {
		return keydetail.Hash(secret, tenancy.Scope(tenant, ScopeOf(c)), KeyOf(c), request)
	}
	for _, operation := range []string{"handle " + stream, "transact"} {
		for _, detail := range [][]byte{nil, keydetail.Target(c.Target)} {
			request := fmt.Appendf(nil, "%s\x00%s\x00%s%s", operation, c.Type, c.Data, detail)
			if same, err := personal.ParseRequest(request, forms.Encodings{}, hash).Matches(stored); same || err != nil {
				return same, err
			}
		}
	}
	return false, nil
}

// DeadlineOf returns nil for a command without a deadline.
func DeadlineOf(c bus.Command) *time.Time {
	if c.Deadline.IsZero() {
		return nil
	}
	return &c.Deadline
}
