package aggregate

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/safetext"
)

// WithIdempotencyKey gives a command a name, so that it takes effect once however often it is sent, by whichever
// process: the first outcome is stored with its events, and the same command gets it again, marked as Repeated. That
// holds for refusals too: a [*RefusedError] is the answer also when the rule would allow the command by now.
//
// Always pass [ForRequest]. Handle and Transact see only a function, so without it they cannot tell a retry from a
// different command that reuses the key, and report that one as Repeated too:
//
//	aggregate.WithIdempotencyKey(key, aggregate.ForRequest(body))
//
// The key belongs to the caller (see [InScope]) and to one request: the same key with another operation or other bytes
// is an [*eventstore.ReusedKeyError]. While the first call is being executed, others of this process wait for it, or are
// told; see [TellIfRunning].
//
// Not remembered is what says nothing about the command: errors of the store, the end of the context, [Transient]
// errors, a [*VersionError], and a panic. Keys need a store that is an [eventstore.OnceAppender], and are kept as
// long as the store says.
func WithIdempotencyKey(key string, opts ...KeyOption) IdempotencyOption {
	option := IdempotencyOption{key: key}
	for _, opt := range opts {
		opt(&option)
	}
	return option
}

// IdempotencyOption is made by [WithIdempotencyKey].
type IdempotencyOption struct {
	key           string
	scope         *string
	request       []byte
	failIfRunning bool
	usage         *keyUsage // of a key in a context, else nil
}

func (o IdempotencyOption) applyHandle(c *handleConfig) { c.key = &o }

// KeyOption changes what a key stands for.
type KeyOption func(*IdempotencyOption)

// InScope says whose key it is; equal keys of two scopes never meet. At most 200 bytes. Default: tenant and actor of
// the context's metadata, see [eventstore.WithMetadata], as "tenant/actor", with a hash in their place when they are long;
// "" when there are none.
func InScope(scope string) KeyOption { return func(o *IdempotencyOption) { o.scope = &scope } }

// ForRequest says what is asked for, in any form that is equal for equal requests, such as the body of a request.
// Another command with the same key but other bytes is refused. Only a keyed hash is stored. The operation, such as
// "handle account-42", is always part of the comparison.
func ForRequest(request []byte) KeyOption {
	return func(o *IdempotencyOption) { o.request = append([]byte{}, request...) }
}

// TellIfRunning returns an [*eventstore.InProgressError] at once while a command with the key is being executed, instead
// of waiting for its outcome. Other processes are noticed if their calls ask to be told as well.
func TellIfRunning() KeyOption { return func(o *IdempotencyOption) { o.failIfRunning = true } }

// maxScope is the longest scope that stores take.
const maxScope = 200

// ScopeOf is the scope of a key without [InScope].
func ScopeOf(m eventstore.Metadata) string {
	if m.Tenant == "" && m.Actor == "" {
		return ""
	}
	// Escaped, so that "a/b" and "c" are not "a" and "b/c".
	scope := url.PathEscape(m.Tenant) + "/" + url.PathEscape(m.Actor)
	if len(scope) > maxScope {
		sum := sha256.Sum256([]byte(scope))
		scope = "sha256:" + hex.EncodeToString(sum[:])
	}
	return scope
}

// claim returns the claim that stands for the key when it is used for the operation.
func (o *IdempotencyOption) claim(ctx context.Context, operation string) (eventstore.Claim, error) {
	scope := ScopeOf(eventstore.MetadataFrom(ctx))
	if o.scope != nil {
		scope = *o.scope
	}
	call, err := newEventID()
	if err != nil {
		return eventstore.Claim{}, err
	}
	claim := eventstore.Claim{Scope: scope, Key: o.key, Request: encodeRequest(operation, o.request), Call: call}
	return claim, claim.Validate()
}

// encodeRequest joins operation and request; the former has no zero byte.
func encodeRequest(operation string, request []byte) []byte {
	return append(append([]byte(operation), 0), request...)
}

// commandKey is a command's key, ready for use.
type commandKey struct {
	store    eventstore.OnceAppender
	claim    eventstore.Claim
	option   *IdempotencyOption
	refusals []Refusal
	// aliases are other requests under which the same command may be stored.
	aliases [][]byte
	// likelyDuplicate: there is reason to think that an outcome is stored, so it is looked for before anything is decided.
	likelyDuplicate bool
	stored          bool // an outcome is known to be stored
	unchecked       bool // there is no request to compare, and no handler has derived the key
}

func newCommandKey(ctx context.Context, store any, option *IdempotencyOption, operation string, refusals []Refusal) (*commandKey, error) {
	once, ok := store.(eventstore.OnceAppender)
	if !ok {
		return nil, &storeError{operation, fmt.Errorf("a store of type %T cannot keep the outcome of a command with a key: use one that is an eventstore.OnceAppender", store)}
	}
	claim, err := option.claim(ctx, operation)
	if err != nil {
		return nil, &storeError{operation, err}
	}
	if usage := option.usage; usage != nil {
		if usage.ended.Load() {
			return nil, misuse("%s is a second command under the key of one context, which the first has used up: "+
				"put what belongs together into one Transact, or take the key away for the other (ContextWithIdempotencyKey with an empty key)", operation)
		}
		usage.taken.Store(true)
	}
	k := &commandKey{store: once, claim: claim, option: option, refusals: refusals, unchecked: option.request == nil && keydetail.From(ctx) == nil}
	k.aliases = [][]byte{encodeRequest(expireOperation, option.request)} // Expire does not know the operation
	if detail := option.detail(ctx); detail != nil && operation != expireOperation {
		k.aliases = append(k.aliases, claim.Request) // as stored by earlier releases
		k.claim.Request = slices.Concat(claim.Request, detail)
	}
	return k, nil
}

// detail returns what a command bus adds to the request, or nil.
func (o *IdempotencyOption) detail(ctx context.Context) []byte {
	describe := keydetail.From(ctx)
	if describe == nil {
		return nil
	}
	return describe(keydetail.Key{Name: o.key, Inherited: o.usage != nil && !o.usage.inHandler, HasRequest: o.request != nil})
}

// lookUp looks up the first outcome.
func (k *commandKey) lookUp(ctx context.Context) (eventstore.Outcome, bool, error) {
	outcome, found, err := k.store.FirstOutcome(ctx, k.claim)
	if errors.Is(err, eventstore.ErrReusedKey) {
		return k.lookUpAliases(ctx, err)
	}
	return outcome, found, err
}

// lookUpAliases looks for the outcome of a key that the store reports as reused. It returns reused if no alias matches.
func (k *commandKey) lookUpAliases(ctx context.Context, reused error) (eventstore.Outcome, bool, error) {
	claim := k.claim
	for _, claim.Request = range k.aliases {
		outcome, found, err := k.store.FirstOutcome(ctx, claim)
		if !errors.Is(err, eventstore.ErrReusedKey) && (found || err != nil) {
			return outcome, err == nil, err
		}
	}
	return eventstore.Outcome{}, false, reused
}

// storeOutcome stores an outcome without events.
func (k *commandKey) storeOutcome(ctx context.Context, retry Retry, outcome eventstore.Outcome) (eventstore.Outcome, error) {
	send := func() (eventstore.Outcome, error) { return k.store.AppendOnce(ctx, k.claim, outcome) }
	stored, err := send()
	if errors.Is(err, eventstore.ErrUnconfirmed) {
		return resend(ctx, retry, err, send)
	}
	return stored, err
}

// markStored notes that an outcome is stored under the key, for who gave it by a context.
func (k *commandKey) markStored(outcome eventstore.Outcome) {
	k.stored = true
	if usage := k.option.usage; usage != nil {
		if outcome.Kind == eventstore.OutcomeRefused {
			usage.refusal.Store(&outcome.Code)
		}
		usage.repeated.Store(outcome.Repeated)
		usage.ended.Store(true)
	}
}

// refusalOutcome returns the outcome to store for an error of a decision, and whether there is one.
func (k *commandKey) refusalOutcome(err error, typeRefusals []Refusal) (eventstore.Outcome, bool) {
	if !isRefusal(err) {
		return eventstore.Outcome{}, false
	}
	outcome := eventstore.Outcome{Kind: eventstore.OutcomeRefused, Text: safetext.Truncate(err.Error(), maxRefusalText)}
	for _, r := range slices.Concat(k.refusals, typeRefusals, builtinRefusals) {
		if errors.Is(err, r.err) {
			outcome.Code = r.code
			break
		}
	}
	return outcome, true
}

// isRefusal reports whether an error of a decision says something about the command, rather than about the moment.
func isRefusal(err error) bool {
	var store *storeError
	if eventstore.IsRetryable(err) || IsTransient(err) || errors.As(err, &store) {
		return false
	}
	for _, temporary := range [...]error{
		context.Canceled, context.DeadlineExceeded, eventstore.ErrUnconfirmed, eventstore.ErrInProgress, ErrMisuse, ErrVersion,
	} {
		if errors.Is(err, temporary) {
			return false
		}
	}
	return true
}

const maxRefusalText = 8 << 10

// outcomeError turns a stored outcome into this call's error.
func (k *commandKey) outcomeError(outcome eventstore.Outcome) error {
	k.markStored(outcome)
	switch outcome.Kind {
	case eventstore.OutcomeDone:
		return nil
	case eventstore.OutcomeExpired:
		return &ExpiredError{Scope: k.claim.Scope, Key: k.claim.Key, At: outcome.At}
	}
	refused := &RefusedError{Code: outcome.Code, Text: outcome.Text, At: outcome.At}
	for _, r := range slices.Concat(k.refusals, builtinRefusals) {
		if r.code == outcome.Code && outcome.Code != "" {
			refused.sentinel = r.err
			break
		}
	}
	return refused
}
