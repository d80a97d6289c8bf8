package aggregate

import (
	"context"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
)

type (
	idempotencyContextKey struct{}
	versionContextKey     struct{}
)

// ContextWithIdempotencyKey returns a context that gives the next command an idempotency key, as [WithIdempotencyKey]
// does for one call. Use it in middleware, which knows the key but does not call Handle or Transact itself. An option
// passed to the call takes precedence. Pass an empty key to remove the inherited key before a nested command.
//
// [ForRequest] is required, so that reusing the key for a different command is an error. The command bus does this for you.
//
// A key covers one call of Handle or Transact, which may be retried after an error. Once its outcome is stored, a
// second call with the same context fails with [ErrMisuse]. Use one [Transact] for changes that belong together.
func (internals) ContextWithIdempotencyKey(ctx context.Context, key string, opts ...KeyOption) context.Context {
	option := newKeyOption(key, opts)
	option.usage = &keyUsage{inHandler: keydetail.HandlerFrom(ctx).Detail != nil}
	return context.WithValue(ctx, idempotencyContextKey{}, &option)
}

// ContextWithVersion returns a context that sets the expected version for Handle, as [IfVersion] does.
//
// Transact checks the member whose ID or stream the command was sent to, or else its only member. If there is no such
// member, and the function has not compared [Member.Version] itself, it fails with [ErrMisuse] and stores nothing.
func (internals) ContextWithVersion(ctx context.Context, v eventstore.ExpectedVersion) context.Context {
	return context.WithValue(ctx, versionContextKey{}, &versionUsage{want: v})
}

type versionUsage struct {
	want    eventstore.ExpectedVersion
	checked atomic.Bool
}

// VersionChecked reports whether Handle or Transact has checked the version that [ContextWithVersion] put into ctx. A
// call of [Member.Version] counts as a check.
func (internals) VersionChecked(ctx context.Context) bool {
	usage, ok := ctx.Value(versionContextKey{}).(*versionUsage)
	return ok && usage.checked.Load()
}

func noteVersionChecked(ctx context.Context) {
	if usage, ok := ctx.Value(versionContextKey{}).(*versionUsage); ok {
		usage.checked.Store(true)
	}
}

type keyUsage struct {
	inHandler bool                   // the handler of a bus command set the key
	used      atomic.Bool            // a command has started with the key
	stored    atomic.Bool            // its outcome is stored
	repeated  atomic.Bool            // the outcome came from an earlier call
	refusal   atomic.Pointer[string] // the refusal code; nil if the command was not refused
}

// KeyUsed reports whether Handle or Transact has used the key that [ContextWithIdempotencyKey] put into ctx. If a
// handler succeeds without using the key, no outcome is stored, and a duplicate would be executed again.
func (internals) KeyUsed(ctx context.Context) bool {
	option := keyFromContext(ctx)
	return option != nil && option.usage.used.Load()
}

// KeyRepeated reports whether the command that used the key in ctx was a duplicate, and received the outcome of an
// earlier call. See [ContextWithIdempotencyKey].
func (internals) KeyRepeated(ctx context.Context) bool {
	option := keyFromContext(ctx)
	return option != nil && option.usage.repeated.Load()
}

// KeyRefusal reports whether a refusal is stored under the key of the command that is handled under ctx. code is
// the code declared with [Refuses], or empty for an undeclared error. A duplicate receives that refusal, even if the
// handler ignored or replaced it the first time.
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
	if usage, ok := ctx.Value(versionContextKey{}).(*versionUsage); ok {
		return &usage.want
	}
	return nil
}
