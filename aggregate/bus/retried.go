package bus

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/forms"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// newAttempt returns the attempt that gives keys to the writes of one run of c's handler. It returns nil if the
// command's own key covers all that a retry could repeat.
func (c *Command) newAttempt() *keydetail.Attempt {
	state := c.state
	if state.keyed && state.route.info.Pure {
		return nil
	}
	switch sender := keydetail.AttemptFrom(state.base); {
	case state.identity != "":
	case sender != nil:
		// Different commands can share a key if their type ignores it.
		state.identity = strings.Join([]string{sender.Identity(), c.Scope, c.Key, c.Type, c.Target, state.route.redactedPayload(*c, state.firstData)}, "\x00")
	case state.route.withoutKey && !state.route.info.Pure && state.private.Retries > 0 && !joined.Active(state.base):
		state.identity = uuid.NewString() // only Retry repeats it: each Send of such a type is meant to run
	default:
		return nil
	}
	identity := state.identity
	return keydetail.NewAttempt(c.Type, state.bus.logger, func() string { return identity })
}

// sendInAttempt sends a command without a key for a function that Daybook retries, under a key from the attempt.
func (b *Bus) sendInAttempt(ctx context.Context, attempt *keydetail.Attempt, command Command, r *route) (reply Reply, err error) {
	withTenant := command.withMetadata(ctx)
	compares := b.outcomes != nil && !replay.Active(ctx)
	var tenant string
	if compares {
		if tenant, err = ability.Of(b.outcomes).Tenant(withTenant); err != nil {
			return Reply{}, err
		}
	}
	w := keydetail.Write{
		Series:    strings.Join([]string{command.Metadata.Tenant, "send", command.Type, command.Target}, "\x00"),
		Operation: "send " + command.Type,
		IsUsed:    keydetail.UsedIn(withTenant, b.outcomes, tenancy.Scope(tenant, command.Scope)),
	}
	var firstData []byte
	try := func(key string, empty bool) keydetail.Verdict {
		c, state := command, &dispatchState{route: r, firstData: firstData, empty: empty}
		c.Key, c.ID = key, keydetail.OperationID(c.Scope, key)
		reply, err = b.runChain(ctx, &c, state, false)
		reused, isReused := errors.AsType[*eventstore.ReusedKeyError](err)
		switch {
		case isReused && reused.Key == key && (!compares || !r.info.Pure):
			return keydetail.Different
		case isReused && reused.Key == key:
			other, _, _ := b.outcomes.FirstOutcome(withTenant, eventstore.Claim{Scope: tenancy.Scope(tenant, c.Scope), Key: key})
			if other.Kind == eventstore.OutcomeDone {
				return keydetail.Varied
			}
			return keydetail.Different
		case empty && errors.Is(err, keydetail.ErrVaried):
			return keydetail.Varied
		case state.spent:
			return keydetail.Spent
		case reply.Repeated && (err == nil || errors.Is(err, ErrDuplicate)):
			return keydetail.Repeated
		case err != nil && !reply.Stored:
			return keydetail.Unused
		}
		return keydetail.Stored
	}
	w.Try = func(key string) keydetail.Verdict { return try(key, false) }
	if r.makesID && compares {
		w.Former = w.Series + r.redactedPayload(command, nil)
	}
	if r.info.Pure {
		w.TryEmpty = func(key string) keydetail.Verdict { return try(key, true) }
		if err := attempt.Write(ctx, w); err != nil {
			return Reply{}, fmt.Errorf("bus: %w", err)
		}
		return reply, err
	}
	// The handler may pass the key to a provider, so different commands must not try the same one.
	if compares {
		if firstData, err = b.takePlace(withTenant, attempt, w, tenant, command, r); err != nil {
			return Reply{}, fmt.Errorf("bus: %w", err)
		}
	}
	attempt.WriteEqual(w.Series+"\x00"+r.redactedPayload(command, firstData), w.Operation, w.Try)
	return reply, err
}

// takePlace stores that an attempt sends a command with its own handler, before that handler can have an effect. A
// later attempt is compared with this record. The command's key is derived from its bytes, which differ between releases,
// so the record keeps those of the first attempt, without personal values. takePlace returns them, or nil.
func (b *Bus) takePlace(ctx context.Context, attempt *keydetail.Attempt, w keydetail.Write, tenant string, c Command, r *route) (firstData []byte, _ error) {
	payload, err := r.encodings(ctx, &c)
	if err != nil { // a local command need not be encodable
		return nil, nil
	}
	record := eventstore.Outcome{Kind: eventstore.OutcomeDone, Result: personal.Redacted(payload.Data)}
	if record.Validate() != nil { // it is too large, so only the same bytes may match
		record.Result, payload = nil, forms.Encodings{Data: payload.Data}
	}
	claim := eventstore.Claim{
		Scope: tenancy.Scope(tenant, keydetail.AttemptScope), Payload: payload,
		Request: append([]byte("send\x00"), keydetail.Request(c.Type, payload.Data)...),
	}
	w.IsUsed = keydetail.UsedIn(ctx, b.outcomes, claim.Scope)
	w.Try = func(key string) keydetail.Verdict {
		var place eventstore.Outcome
		claim.Key = key
		place, err = b.outcomes.AppendOnce(ctx, claim, record)
		switch {
		case errors.Is(err, eventstore.ErrReusedKey):
			return keydetail.Varied
		case err != nil:
			return keydetail.Unused
		case place.Repeated:
			firstData = place.Result
			return keydetail.Repeated
		}
		return keydetail.Stored
	}
	if err := attempt.Write(ctx, w); err != nil {
		return nil, err
	}
	return firstData, err
}

// redactedPayload returns c's encoded payload without its personal values, or "" if it cannot be encoded. firstData
// takes its place unless it is empty.
func (r *route) redactedPayload(c Command, firstData []byte) string {
	if len(firstData) > 0 {
		c.Data = firstData
	}
	if r.encodePayload(&c) != nil {
		return ""
	}
	return string(personal.Redacted(c.Data))
}
