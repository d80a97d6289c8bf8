package browse

import (
	"context"
	"errors"
	"slices"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Overview is all that one store has about a key or a stream.
type Overview struct {
	Matches
	commandadmin.Found
	Requests []Request `json:"requests,omitempty"`
	// Denied is the error for which commands are left out, if the role may not read them.
	Denied error `json:"-"`
}

// HasKey reports whether something has the whole key.
func (o Overview) HasKey() bool {
	return len(o.Streams)+len(o.Sagas)+len(o.DeadLetters)+len(o.Commands)+len(o.Requests) > 0
}

// Empty reports whether nothing was found.
func (o Overview) Empty() bool { return !o.HasKey() && len(o.Prefixed) == 0 }

// OfKey adds to the results of [Reader.Search] the commands with the text as their target or ID, the refusals of the
// streams that it can mean, and the requests with it as their idempotency key.
func (r Reader) OfKey(ctx context.Context, q SearchQuery) (o Overview, err error) {
	if o.Matches, err = r.Search(ctx, q); err != nil {
		return o, err
	}
	o.Found, err = r.commandsByKey(ctx, o.Scope)
	err = r.complete(ctx, &o, err, o.Scope.Keys, o.Scope.IDs)
	return o, err
}

// OfStream returns the sagas, dead letters, commands and refusals of a stream. If it has too many sagas to list, those
// that started near a version are preferred. 0 stands for the last version.
func (r Reader) OfStream(ctx context.Context, s Stream, version int64) (o Overview, err error) {
	o.Streams = []Stream{s}
	if err := r.addRelated(ctx, &o.Matches, version); err != nil {
		return o, err
	}
	if hasTenants, err := tenantsql.HasTenants(ctx, r.DB, r.Schema); err != nil {
		return o, wrap("the tenants", err)
	} else if hasTenants {
		o.Scope.Tenant = tenancy.OfKey(s.ID)
	}
	name := tenancy.TrimKey(o.Scope.Tenant, s.ID)
	o.Scope.IDs = distinct([]string{name, idOf(name), tenancy.TrimKey(o.Scope.Tenant, s.PartitionKey)})
	for _, target := range o.Scope.IDs {
		o.Scope.Keys = append(o.Scope.Keys, tenancy.Key(o.Scope.Tenant, target))
	}
	o.Found, err = r.findCommands(ctx, o.Scope)
	// The ID of the stream also matches the streams of other categories.
	o.Commands = slices.DeleteFunc(o.Commands, func(c commandadmin.Command) bool { return !slices.Contains(o.Scope.IDs, c.Target) })
	err = r.complete(ctx, &o, err, []string{s.ID}, nil)
	return o, err
}

// complete adds the requests to o, after the search for commands has ended with err. It leaves out what the role may not read.
func (r Reader) complete(ctx context.Context, o *Overview, err error, streams, idempotencyKeys []string) error {
	if pgsql.Is(err, pgsql.InsufficientPrivilege) {
		o.Denied = err
	} else if err != nil {
		return err
	}
	err = r.addRequests(ctx, o, streams, idempotencyKeys)
	if pgsql.Is(err, pgsql.InsufficientPrivilege) {
		o.addGap("Requests are left out, because the database role may not read the table outcomes.")
		return nil
	}
	o.Requests = slices.DeleteFunc(o.Requests, func(q Request) bool { // a command's default key is its ID
		return slices.ContainsFunc(o.Commands, func(c commandadmin.Command) bool { return c.ID.String() == q.Key && c.State == q.State })
	})
	return err
}

func (r Reader) findCommands(ctx context.Context, scope SearchScope) (commandadmin.Found, error) {
	return r.commands().Find(ctx, commandadmin.Targets{Tenant: scope.Tenant, IDs: scope.IDs, Keys: scope.Keys})
}

func (r Reader) commands() commandadmin.Admin { return commandadmin.Admin{DB: r.DB, Schema: r.Schema} }

// commandsByKey finds commands by their target or their ID.
func (r Reader) commandsByKey(ctx context.Context, scope SearchScope) (commandadmin.Found, error) {
	found, err := r.findCommands(ctx, scope)
	if err != nil {
		return found, err
	}
	for _, text := range scope.IDs {
		id, err := uuid.Parse(text)
		if err != nil || slices.ContainsFunc(found.Commands, func(c commandadmin.Command) bool { return c.ID == id }) {
			continue
		}
		switch c, err := r.commands().Get(ctx, id); {
		case errors.Is(err, commandadmin.ErrNotFound):
		case err != nil:
			return found, err
		case scope.Tenant == "" || scope.Tenant == c.Tenant:
			found.Commands = append(found.Commands, c)
		}
	}
	return found, nil
}
