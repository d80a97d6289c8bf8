package aggregate

import (
	"context"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
)

type (
	idempotencyContextKey struct{}
	versionContextKey     struct{}
)

// ContextWithIdempotencyKey gives the command that is executed under the context a key, as [WithIdempotencyKey] does for
// one call. It is for what stands in front of a handler and knows the key but not the call, such as a middleware. An
// option of the call wins; an empty key takes the context's key away, for a command within a command.
//
// Pass [ForRequest], so that a different command under the same key is an error. A command bus does that by itself.
//
// One key is for one Handle or Transact, which may be tried again after an error. A second one, when an outcome of the
// first is stored, is refused with an error that matches [ErrMisuse] and leaves the first as it is: what belongs together
// is one [Transact].
func ContextWithIdempotencyKey(ctx context.Context, key string, opts ...KeyOption) context.Context {
	option := WithIdempotencyKey(key, opts...)
	option.usage = &keyUsage{inHandler: keydetail.From(ctx) != nil}
	return context.WithValue(ctx, idempotencyContextKey{}, &option)
}

// ContextWithVersion gives the Handle that is executed under the context a claim about the aggregate's version, as
// [IfVersion] does. An option of the call wins. Transact knows which aggregate is meant only in the handler of a
// command with a key: it checks the one that the command is addressed to, if exactly one member has that ID.
func ContextWithVersion(ctx context.Context, v eventstore.ExpectedVersion) context.Context {
	return context.WithValue(ctx, versionContextKey{}, v)
}

// keyUsage is what has become of a key in a context.
type keyUsage struct {
	inHandler    bool // the handler of a bus command set the key
	taken, ended atomic.Bool
	repeated     atomic.Bool
	refusal      atomic.Pointer[string] // the code
}

// KeyUsed reports whether a Handle or Transact has taken the key that [ContextWithIdempotencyKey] put into ctx. After a
// success without that, nothing is stored under the key, and a repeat would be executed again.
func KeyUsed(ctx context.Context) bool {
	option := keyFromContext(ctx)
	return option != nil && option.usage.taken.Load()
}

// KeyRepeated reports whether the command under the key that [ContextWithIdempotencyKey] put into ctx was a duplicate,
// and received the outcome of an earlier call.
func KeyRepeated(ctx context.Context) bool {
	option := keyFromContext(ctx)
	return option != nil && option.usage.repeated.Load()
}

// KeyRefusal reports whether the command under the key that [ContextWithIdempotencyKey] put into ctx was refused, for
// good, and under which code (see [Refuses]; "" for an error that is not declared): a repeat gets that refusal again,
// whatever its handler makes of the first.
func KeyRefusal(ctx context.Context) (code string, refused bool) {
	if option := keyFromContext(ctx); option != nil {
		if stored := option.usage.refusal.Load(); stored != nil {
			return *stored, true
		}
	}
	return "", false
}

func keyFromContext(ctx context.Context) *IdempotencyOption {
	option, _ := ctx.Value(idempotencyContextKey{}).(*IdempotencyOption)
	if option != nil && option.key == "" {
		return nil
	}
	return option
}

func versionFromContext(ctx context.Context) *eventstore.ExpectedVersion {
	if v, ok := ctx.Value(versionContextKey{}).(eventstore.ExpectedVersion); ok {
		return &v
	}
	return nil
}
