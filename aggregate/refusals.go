package aggregate

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/refusals"
	"github.com/daybook-go/daybook/internal/safetext"
	"github.com/daybook-go/daybook/internal/sentinel"
)

// DeclareRefusals adds the declarations of the type, and those among opts, to set. It exists for packages bus and
// daybook; applications do not need it.
func (t *Type[S, E]) DeclareRefusals(set *refusals.Set, opts ...HandleOption) {
	t.core.declareRefusals(set, opts)
}

func (d *definition) declareRefusals(set *refusals.Set, opts []HandleOption) {
	declared := slices.Clone(d.refusals)
	for _, opt := range opts {
		if r, ok := opt.(Refusal); ok {
			declared = append(declared, r)
		}
	}
	for _, r := range declared {
		set.Add(refusals.Declaration{Category: d.category, Code: r.code, Err: r.err})
	}
}

// appRefusals returns the declarations of the App that owns store, if any. Those for the given streams come first.
func appRefusals(store any, streams []eventstore.OutcomeStream) []Refusal {
	keeper, ok := store.(refusals.Keeper)
	if !ok {
		return nil
	}
	var used, others []Refusal
	for _, d := range keeper.Refusals().All() {
		if slices.ContainsFunc(streams, func(s eventstore.OutcomeStream) bool { return s.Stream.Category == d.Category }) {
			used = append(used, Refusal{d.Code, d.Err})
		} else {
			others = append(others, Refusal{d.Code, d.Err})
		}
	}
	return append(used, others...)
}

// errorOf returns the declared error of a stored refusal, or nil. Errors can share a code. The one with the longest text
// that the refusal quotes then applies, or else the first.
func errorOf(outcome eventstore.Outcome, declared ...[]Refusal) (found error) {
	longest := -1
	for _, r := range slices.Concat(declared...) {
		if r.code != outcome.Code {
			continue
		}
		quoted := 0
		if text := r.err.Error(); strings.Contains(outcome.Text, text) {
			quoted = len(text)
		}
		if quoted > longest {
			found = r.err
			longest = quoted
		}
	}
	return found
}

// identifyRefusal completes the error of a duplicate whose code neither the options nor an App declare. The code then
// came from the type of a member, or from bus.Refuse. Only the command's function can tell, so it runs on the states that
// the first call saw.
func (c *command) identifyRefusal(ctx context.Context, err error) error {
	if c.key == nil || c.key.unidentified == nil {
		return err
	}
	refused, ok := errors.AsType[*RefusedError](err)
	if !ok {
		return err
	}
	outcome := *c.key.unidentified
	w := &Work{
		ctx: ctx, store: c.store, tenant: c.tenant, operation: c.operation, members: map[eventstore.StreamID]*member{},
		resumePoints: map[eventstore.StreamID]resumePoint{}, pinned: map[eventstore.StreamID]eventstore.Version{},
	}
	for _, s := range outcome.Streams {
		w.pinned[s.Stream] = s.Version
	}
	again := c.decideAgain(w)
	if w.failed != nil && (IsTransient(w.failed) || ctx.Err() != nil) {
		return w.failed
	}
	refused.sentinel = errorOf(outcome, w.refusals())
	if marked, ok := errors.AsType[*sentinel.Refusal](again); ok && marked.Code == outcome.Code {
		refused.sentinel = marked.Err
	}
	return err
}

// decideAgain runs the function of a command whose outcome is stored. A panic does not change that outcome.
func (c *command) decideAgain(w *Work) error {
	defer w.ended.Store(true)
	defer func() { _ = recover() }()
	return c.run(w)
}

// StoreRefusal stores the refusal of a handler that has not used the key of ctx. It returns nil if the key now has that
// code, and the error of another refusal or an expiry that was stored first. For the outcome of a call of Handle or
// Transact, it returns [eventstore.ErrReusedKey]. It exists for package bus; applications do not need it.
func StoreRefusal(ctx context.Context, store eventstore.OnceAppender, d refusals.Declaration) error {
	option := keyFromContext(ctx)
	if option == nil {
		return misuse("StoreRefusal has no key: pass the result of ContextWithIdempotencyKey")
	}
	tenant, err := tenancy.Check(ctx, store)
	if err != nil {
		return err
	}
	// Every operation also looks for its outcome under that of an expiry.
	k, err := newCommandKey(ctx, store, tenant, option, expireOperation, nil)
	if err != nil {
		return err
	}
	// The handler's own text may quote a person, and an erasure finds only the refusals that name their streams.
	text := safetext.Truncate(d.Err.Error(), maxRefusalText)
	stored, err := k.storeOutcome(ctx, Retry{}, eventstore.Outcome{Kind: eventstore.OutcomeRefused, Code: d.Code, Text: text})
	if err != nil {
		return err
	}
	if stored.Code != d.Code {
		return k.outcomeError(stored)
	}
	k.markStored(stored)
	return nil
}
