package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

// owned is something of a tenant that the command line names.
type owned struct {
	noun, name string
	owners     func(context.Context, pgsql.DB) ([]browse.Owner, error)
}

func (o owned) String() string { return fmt.Sprintf("%s %.200q", o.noun, o.name) }

func (s *settings) ownedInstance(saga, key string) owned {
	return owned{"instance", key, func(ctx context.Context, db pgsql.DB) ([]browse.Owner, error) {
		return browse.Reader{DB: db, Schema: s.schema}.SagaOwners(ctx, saga, key)
	}}
}

func (s *settings) ownedStream(name string) owned {
	return owned{"stream", name, func(ctx context.Context, db pgsql.DB) ([]browse.Owner, error) {
		return browse.Reader{DB: db, Schema: s.schema}.StreamOwners(ctx, name)
	}}
}

func (s *settings) ownedCommand(id uuid.UUID) owned {
	return owned{"command", id.String(), func(ctx context.Context, db pgsql.DB) ([]browse.Owner, error) {
		c, err := commandadmin.Admin{DB: db, Schema: s.schema}.Get(ctx, id)
		if errors.Is(err, commandadmin.ErrNotFound) {
			return nil, nil
		}
		return []browse.Owner{{Tenant: c.Tenant, Stored: id.String()}}, err
	}}
}

func (s *settings) ownedLetter(id uuid.UUID) owned {
	return owned{"dead letter", id.String(), func(ctx context.Context, db pgsql.DB) ([]browse.Owner, error) {
		letters, err := letteradmin.New(db.(*pgxpool.Pool), deadletter.Config{Schema: s.schema})
		if err != nil {
			return nil, err
		}
		d, err := letters.Show(ctx, id)
		if errors.Is(err, deadletter.ErrNotFound) {
			return nil, nil
		}
		return []browse.Owner{{Tenant: d.Message.Metadata.Tenant, Stored: id.String()}}, err
	}}
}

// addOwnerFlag adds --tenant to a command that names one thing.
func addOwnerFlag(cmd *cobra.Command, noun string) {
	cmd.Flags().String("tenant", "", "the "+noun+" belongs to the tenant with this `NAME`")
}

// storedKey returns the stored key of an instance of the tenant that --tenant names.
func (s *settings) storedKey(key string) string {
	return tenancy.Prefix(s.tenant, tenancy.Trim(s.tenant, key))
}

var errNoShard = errors.New("no shard")

// findShard selects the only shard that has o, if neither a shard nor a tenant is given.
func (s *settings) findShard(ctx context.Context, o owned) error {
	if !s.allShards() || s.tenant != "" {
		return nil
	}
	return s.withShards(ctx, func(c *placement.Cluster) error {
		var all []browse.Owner
		var shards []string
		var unread []error
		for _, shard := range c.Names() {
			ctx, cancel := context.WithTimeout(ctx, placement.Timeout)
			found, err := o.owners(ctx, c.Pools[shard])
			cancel()
			if err != nil {
				printf(s.errOut, "Warning: shard %s cannot be read, and a tenant there may have %s.\n", shard, o)
				unread = append(unread, placement.Blame(shard, err))
			} else if len(found) > 0 {
				all = append(all, found...)
				shards = append(shards, shard)
			}
		}
		switch {
		case len(shards) > 1:
			return o.needsTenant(all)
		case len(shards) == 1:
			s.shard = shards[0]
			return nil
		case len(unread) > 0:
			return errors.Join(unread...)
		}
		return &exitError{exitRefused, fmt.Errorf("%w has %s: check it, or give --tenant NAME", errNoShard, o)}
	})
}

// otherOwners returns the tenants that have o, if it was named without its tenant and was not found.
func (s *settings) otherOwners(ctx context.Context, db pgsql.DB, o owned) []browse.Owner {
	if s.tenant != "" {
		return nil
	}
	found, err := o.owners(ctx, db)
	if err != nil || slices.ContainsFunc(found, func(f browse.Owner) bool { return f.Stored == o.name }) {
		return nil // the caller reports its own error
	}
	return found
}

// readOwned calls read with the name of o. If that is refused and only one tenant has o, it reads that tenant's.
func (s *settings) readOwned(ctx context.Context, db pgsql.DB, o owned, read func(stored string) error) error {
	err := read(o.name)
	if exitCode(err) != exitRefused {
		return err
	}
	switch found := s.otherOwners(ctx, db, o); len(found) {
	case 0:
		return err
	case 1:
		return read(found[0].Stored)
	default:
		return o.needsTenant(found)
	}
}

// requireOwner refuses a change to something that was named without its tenant. A change never guesses the tenant.
func (s *settings) requireOwner(ctx context.Context, db pgsql.DB, o owned) error {
	if found := s.otherOwners(ctx, db, o); len(found) > 0 {
		return o.needsTenant(found)
	}
	return nil
}

// checkOwner refuses an ID of another tenant than --tenant names.
func (s *settings) checkOwner(ctx context.Context, db pgsql.DB, o owned) error {
	if s.tenant == "" {
		return nil
	}
	found, err := o.owners(ctx, db)
	if err != nil || len(found) == 0 || found[0].Tenant == s.tenant {
		return err
	}
	return &exitError{exitRefused, fmt.Errorf("%s does not belong to tenant %q: check the ID and --tenant", o, s.tenant)}
}

func (o owned) needsTenant(found []browse.Owner) error {
	names := mapSlice(found, func(f browse.Owner) string { return f.Tenant })
	slices.Sort(names)
	list := sanitize(strings.Join(names, ", "), maxTextLength)
	if len(names) == 1 {
		return &exitError{exitRefused, fmt.Errorf("%s belongs to tenant %s: add --tenant %[2]s", o, list)}
	}
	if len(names) >= browse.MaxOwners {
		list += " and maybe others"
	}
	return &exitError{exitRefused, fmt.Errorf("%s exists in the tenants %s: choose one with --tenant NAME", o, list)}
}
