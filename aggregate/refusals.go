package aggregate

import (
	"context"
	"errors"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/refusals"
)

// DeclareRefusals adds the declarations of the type, and those among opts, to set. It panics if an option does not
// fit the type.
func (d *definition) DeclareRefusals(set *refusals.Set, opts ...HandleOption) {
	config := handleConfig{refusals: slices.Clone(d.refusals)}
	for _, opt := range opts {
		if opt != nil {
			opt.applyHandle(&config)
		}
	}
	if err := config.returns.checkCopies(d); err != nil {
		panic(err.Error())
	}
	for _, r := range config.refusals {
		set.Add(refusals.Declaration{Category: d.category, Code: r.code, Err: r.err})
	}
}

// appRefusals returns the declarations of the App that owns store, if any. used has those for the given streams.
func appRefusals(store *ability.Set, streams []eventstore.OutcomeStream) (used, all []Refusal) {
	if store.App == nil {
		return nil, nil
	}
	for _, d := range store.App.Refusals().All() {
		all = append(all, Refusal{d.Code, d.Err})
		if slices.ContainsFunc(streams, func(s eventstore.OutcomeStream) bool { return s.Stream.Category == d.Category }) {
			used = append(used, Refusal{d.Code, d.Err})
		}
	}
	return used, all
}

// errorsOf returns the distinct errors that are declared with code.
func errorsOf(code string, declared ...[]Refusal) (found []error) {
	for _, r := range slices.Concat(declared...) {
		if r.code == code && !slices.ContainsFunc(found, func(other error) bool { return errors.Is(other, r.err) }) {
			found = append(found, r.err)
		}
	}
	return found
}

// declaredError returns the first error that is declared with the code of a stored refusal, or nil. If it may be the wrong
// one, declaredError leaves the outcome to [command.identifyRefusal].
func (k *commandKey) declaredError(outcome eventstore.Outcome) error {
	used, all := appRefusals(ability.Of(k.store), outcome.Streams)
	candidates := errorsOf(outcome.Code, k.refusals, builtinRefusals, used)
	if len(candidates) == 0 {
		candidates = errorsOf(outcome.Code, all)
	}
	if len(candidates) != 1 && outcome.Code != "" {
		k.unidentified = &outcome
	}
	if len(candidates) == 0 {
		return nil
	}
	return candidates[0]
}

// identifyRefusal completes the error of a duplicate whose code stands for no known error, or for several. The code may
// come from bus.Refuse, or from the type of a member that no App knows. Only the command's function can tell, so it runs
// on the states that the first call saw.
func (c *command) identifyRefusal(ctx context.Context, err error) error {
	if c.key == nil || c.key.unidentified == nil {
		return err
	}
	refused, ok := errors.AsType[*RefusedError](err)
	if !ok {
		return err
	}
	outcome := *c.key.unidentified
	w := c.workBefore(ctx, Receipt{})
	for _, s := range outcome.Streams {
		w.pinned[s.Stream] = s.Version
	}
	again := c.decideAgain(w)
	if w.failed != nil && (IsTransient(w.failed) || ctx.Err() != nil) {
		return w.failed
	}
	_, ofApp := appRefusals(c.abilities, nil)
	candidates := errorsOf(outcome.Code, c.config.refusals, w.refusals(), ofApp)
	if i := slices.IndexFunc(candidates, func(declared error) bool { return errors.Is(again, declared) }); i >= 0 {
		refused.sentinel = candidates[i]
	} else if refused.sentinel == nil && len(candidates) > 0 { // an inline projection has refused, or the decision has changed
		refused.sentinel = candidates[0]
	}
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
// Transact, it returns [eventstore.ErrReusedKey].
func (internals) StoreRefusal(ctx context.Context, store ability.Store, d refusals.Declaration) error {
	option := keyFromContext(ctx)
	if option == nil {
		return misuse("StoreRefusal has no key: pass the result of ContextWithIdempotencyKey")
	}
	tenant, err := ability.Of(store).Tenant(ctx)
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

// effect returns what a call that has ended with receipt and err means for the handler that has made it.
func (c *command) effect(receipt Receipt, err error) refusals.Effect {
	for _, events := range receipt.events {
		if events > 0 {
			return refusals.Evident
		}
	}
	if errors.Is(err, eventstore.ErrUnconfirmed) || c.key != nil && c.key.refusedByHandler {
		return refusals.Possible
	}
	return refusals.NoEffect
}
