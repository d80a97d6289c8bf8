package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/saga/admin"
)

// instanceQuery selects a run of an instance, and the child whose timeline is read. Both are optional.
type instanceQuery struct {
	run   int
	child string
}

// explainInstance explains an instance. The key may lack its tenant, or name the stream that has started the instance.
func (s *settings) explainInstance(ctx context.Context, saga, key string, q instanceQuery, options ...admin.ExplainOption) (e admin.Explanation, err error) {
	instance := s.ownedInstance(saga, s.storedKey(key))
	err = s.findShard(ctx, instance)
	if errors.Is(err, errNoShard) {
		err = s.findShard(ctx, s.startedInstance(saga, key))
	}
	if err != nil {
		return e, err
	}
	s.require(browse.SagaNames, saga)
	s.require(browse.TenantNames, s.tenant)
	err = s.withDatabase(ctx, func(db *pgxpool.Pool) error {
		explain := func(stored string) (err error) {
			e, err = admin.Explain(ctx, db, saga, stored, append(options, admin.OfRun(q.run), admin.InSchema(s.schema))...)
			return err
		}
		r := browse.Reader{DB: db, Schema: s.schema}
		err := s.readOwned(ctx, db, instance, explain)
		if errors.Is(err, admin.ErrNoInstance) {
			var started browse.Saga
			if started, err = s.onlyStarted(ctx, r, saga, key, q.run, s.withinTenant(err)); err == nil {
				q.run = started.Run
				err = explain(started.Key)
			}
		}
		if err != nil || q.child == "" {
			return err
		}
		if err = r.NarrowTimeline(ctx, &e, q.child); errors.Is(err, browse.ErrNotFound) {
			return &exitError{exitRefused, err}
		}
		return err
	})
	return e, err
}

// withinTenant removes the keys of other tenants than --tenant from the suggestions for a missing instance.
func (s *settings) withinTenant(err error) error {
	missing, ok := errors.AsType[*admin.NoInstanceError](err)
	if !ok || s.tenant == "" || len(missing.Keys) == 0 {
		return err
	}
	missing.Keys = slices.DeleteFunc(missing.Keys, func(key string) bool { return key != s.storedKey(key) })
	if len(missing.Keys)+len(missing.Letters) > 0 {
		return missing
	}
	return &exitError{exitRefused, fmt.Errorf("saga: no instance %q of %q: tenant %s has none", missing.Key, missing.Saga, s.tenant)}
}

// startedInstance stands for the instances that the streams with a key have started.
func (s *settings) startedInstance(saga, key string) owned {
	return owned{"instance", key, func(ctx context.Context, db pgsql.DB) (owners []browse.Owner, _ error) {
		m, err := browse.Reader{DB: db, Schema: s.schema}.Started(ctx, saga, browse.SearchQuery{Text: key})
		for _, found := range m.Sagas {
			tenant, _, _ := tenancy.Split(found.Key)
			if owner := (browse.Owner{Tenant: tenant}); !slices.Contains(owners, owner) {
				owners = append(owners, owner)
			}
		}
		return owners, err
	}}
}

// onlyStarted returns the one run that the streams with a key have started. If there is none, it returns notFound.
func (s *settings) onlyStarted(ctx context.Context, r browse.Reader, saga, key string, run int, notFound error) (browse.Saga, error) {
	m, err := r.Started(ctx, saga, browse.SearchQuery{Text: key, Tenant: s.tenant})
	if err != nil {
		return browse.Saga{}, fmt.Errorf("%w; the instances that a stream has started were not searched: %v", notFound, err)
	}
	for _, gap := range m.Gaps {
		printLine(s.errOut, "Warning: "+gap)
	}
	found := slices.DeleteFunc(m.Sagas, func(other browse.Saga) bool { return other.Run != cmp.Or(run, other.Run) })
	switch len(found) {
	case 0:
		return browse.Saga{}, notFound
	case 1:
		return found[0], nil
	}
	lines := mapSlice(found, func(f browse.Saga) string {
		return sanitize(fmt.Sprintf("%s (run %d) is %s, started by %s", f.Key, f.Run, f.State, describeStart(f.Start)), maxTextLength)
	})
	return browse.Saga{}, &exitError{exitRefused,
		fmt.Errorf("%.200q has started %d instances of %s: give one of their keys\n%s", key, len(found), saga, strings.Join(lines, "\n"))}
}
