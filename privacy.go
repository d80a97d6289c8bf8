package daybook

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/ops/erasing"
)

// Forget erases the personal fields of a data subject, and records the actor and the reason. It cannot be undone.
// With [Config.Tenants], it erases the subject of the context's tenant, which may be suspended.
//
// Forget waits until the workers have completed the erasure, in whichever process they run. The workers also finish an
// erasure that was interrupted, and repeat it when a release changes the personal tags. A subject without data is refused if
// another spelling of it has some, such as a UUID in lower case.
//
// The status lists any values that remain and any places that could not be checked. Both are also logged as findings.
// They cause an error that matches [ErrFinding], unless Config.Accept lists them or they are a guess.
func (a *App) Forget(ctx context.Context, subject, actor, reason string) (erasure.Status, error) {
	tenant, err := a.erasingTenant(ctx)
	if err != nil {
		return erasure.Status{}, fmt.Errorf("daybook: forget subject %q: %w", subject, err)
	}
	status, err := a.Erasures().Await(ctx, erasure.Request{Tenant: tenant, Subject: subject, Actor: actor, Reason: reason})
	if err != nil {
		return status, err
	}
	return a.checks.FinishErasure(status, fmt.Sprintf("subject %q is forgotten", subject))
}

// erasingTenant returns the tenant of ctx, or "" without [Config.Tenants]. The erasure checks its state.
func (a *App) erasingTenant(ctx context.Context) (string, error) {
	if !a.cfg.Tenants {
		return "", nil
	} else if tenancy.From(ctx) == "" {
		return "", tenancy.ErrMissing
	}
	return tenancy.From(ctx), nil
}

// DeleteStream removes the events of a stream and their copies in the store, and records the actor and the reason. It
// cannot be undone. Read models are rebuilt without the events, so totals across streams change. To keep the history,
// close the stream instead. With [Config.Tenants], pass the short ID and a context with its tenant.
//
// The stream is closed at once, and its ID is never used again. Once its consumers have processed the events, loads
// return [eventstore.ErrStreamDeleted]. A stream that has never had an event is an [eventstore.ErrStreamNotFound].
// A stream that has started an unfinished saga instance, or has received a command from one, is refused and stays open.
//
// DeleteStream waits, resumes and reports remaining copies as [App.Forget] does. Do not call it from a handler.
func (a *App) DeleteStream(ctx context.Context, stream eventstore.StreamID, actor, reason string) (erasure.Status, error) {
	tenant, err := a.erasingTenant(ctx)
	err = cmp.Or(err, stream.Validate())
	if joined.Active(ctx) {
		err = errors.New("a deletion cannot join a transaction: call DeleteStream after the commit")
	}
	if err != nil {
		return erasure.Status{}, fmt.Errorf("daybook: delete stream %q: %w", stream, err)
	}
	status, err := a.Erasures().Await(ctx, erasure.Request{Tenant: tenant, Stream: stream.InTenant(tenant).String(), Actor: actor, Reason: reason})
	if err != nil {
		return status, err
	}
	return a.checks.FinishErasure(status, fmt.Sprintf("stream %q is deleted", stream))
}

// Erasures returns the API that starts, lists, exports and imports erasures and deletions.
// It uses the pool passed to [New].
func (a *App) Erasures() *erasure.Erasures { return erasing.New(a.pool, a.cfg.Schema) }
