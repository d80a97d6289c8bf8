package commandhttp

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/origin"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/validation"
)

// enqueueUnlessInvalid queues a command. invalid is the error of its validation, or nil. It does not count if the same
// command was queued or executed under its key, because queueing it again then leads to its first outcome.
func (a *API) enqueueUnlessInvalid(ctx context.Context, c bus.Command, invalid error) (uuid.UUID, error) {
	queue := a.cfg.Operations
	if invalid == nil {
		return queue.Enqueue(ctx, c)
	}
	repeat := c
	keydetail.SetInvalid(&repeat, invalid)
	// An application's own queue does not know the mark, so it sees the command only if it has an operation for the key.
	// Daybook's queue always sees it, because only Enqueue waits for an operation that is not committed yet.
	var err error
	if _, knowsMark := queue.(keydetail.RepeatQueue); !knowsMark {
		_, err = queue.Operation(ctx, c.Scope, keydetail.OperationID(c.Scope, c.Key))
	}
	if err == nil {
		id, err := queue.Enqueue(ctx, repeat)
		if !isAny(err, invalid, eventstore.ErrReusedKey) {
			return id, err
		}
	} else if !errors.Is(err, bus.ErrNoOperation) {
		return uuid.Nil, validation.AfterLookup(invalid, err)
	}
	if _, err := a.cfg.Bus.Dispatch(ctx, repeat); err != nil {
		return uuid.Nil, err
	}
	return queue.Enqueue(ctx, c)
}

// unlessNewer returns the error of a body that could not be read. If the body has an unknown member and its key is in
// use, a newer release may have executed it. The client must then try again, and not take its request for rejected.
func (req *request) unlessNewer(key string, unread error) error {
	p, _ := errors.AsType[*Problem](unread)
	if key == "" || p == nil || p.Detail != unknownMember {
		return unread
	}
	ctx, cancel := req.workContext(nil)
	defer cancel()
	cfg, scope := req.api.cfg, req.caller.scope()
	used, err := origin.Place{Store: inner.Of(cfg.Bus).Outcomes(), Scope: scope}.Holds(ctx, key)
	if !used && err == nil && cfg.Operations != nil {
		_, err = cfg.Operations.Operation(ctx, scope, keydetail.OperationID(scope, key))
		used = err == nil
	}
	switch {
	case used:
		return &Problem{
			Kind: kindUnavailable, Title: "The server is being upgraded", Field: p.Field, RetryAfter: time.Second,
			Detail: "the key has been used, perhaps by a newer release, but this release does not know the member",
			Remedy: "repeat the request; if it is a new one, correct the member and use a new key",
		}
	case err != nil && !errors.Is(err, bus.ErrNoOperation):
		return err
	}
	return unread
}
