package console

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

const (
	tenantsPerPage = 50
	maxShownMoves  = 50
)

// tenantList is the data of the Tenants page, or the part of it that one store has.
type tenantList struct {
	Tenants    []overview.Tenant
	Moves      []placement.Move
	MoreMoves  int
	HasTenants bool
	Name       string // the search text
	Pager      pager
}

// Moving returns the unfinished move of a tenant, or nil.
func (l tenantList) Moving(tenant string) *placement.Move {
	if i := slices.IndexFunc(l.Moves, func(m placement.Move) bool { return m.Tenant == tenant && !m.Ended() }); i >= 0 {
		return &l.Moves[i]
	}
	return nil
}

// tenantQuery asks for one more than a page holds, which shows whether another page follows.
func (r *request) tenantQuery() (overview.TenantQuery, error) {
	q := overview.TenantQuery{Contains: strings.TrimSpace(r.param("name")), Limit: tenantsPerPage + 1}
	after := r.param("after")
	if after == "" {
		return q, nil
	}
	parts := strings.Split(after, "/")
	rank, err := strconv.ParseUint(parts[0], 10, 8)
	if err != nil || len(parts) != 3 {
		return q, badRequest("Parameter \"after\" is %.100q. Use the links below the list.", after)
	}
	q.After = overview.TenantKey{Rank: int(rank), Name: parts[1], Shard: parts[2]}
	return q, nil
}

func (r *request) readTenants(ctx context.Context, q overview.TenantQuery) (l tenantList, err error) {
	if l.HasTenants, err = tenantsql.HasTenants(ctx, r.pool, r.schema); err != nil || !l.HasTenants {
		return l, err
	}
	shard, err := placement.NameOf(ctx, r.pool, r.schema)
	if err != nil {
		return l, err
	}
	if l.Tenants, err = overview.ListTenants(ctx, r.pool, r.schema, shard, q); err == nil && shard != "" {
		l.Moves, err = placement.OpenMoves(ctx, r.pool, r.schema)
	}
	return l, err
}

func tenantsPage(ctx context.Context, r *request) (page, error) {
	q, err := r.tenantQuery()
	if err != nil {
		return page{}, err
	}
	list, err := r.readTenants(ctx, q)
	return r.showTenants(list, q), err
}

// allTenantsPage merges the lists of the shards that answer.
func (c *Console) allTenantsPage(ctx context.Context, r *request) (page, error) {
	q, err := r.tenantQuery()
	if err != nil {
		return page{}, err
	}
	names := slices.Sorted(maps.Keys(c.shards))
	lists := make([]tenantList, len(names))
	errs := make([]error, len(names))
	var wg sync.WaitGroup
	for i, name := range names {
		wg.Go(func() {
			errs[i] = c.onShard(ctx, r, name, func(ctx context.Context, r *request) (err error) {
				lists[i], err = r.readTenants(ctx, q)
				return err
			})
		})
	}
	wg.Wait()
	all := tenantList{HasTenants: true}
	var down []string
	for i, list := range lists {
		if errs[i] != nil {
			down = append(down, names[i])
		}
		all.Tenants = append(all.Tenants, list.Tenants...)
		all.Moves = append(all.Moves, list.Moves...)
	}
	if len(down) > 0 {
		r.notice = fmt.Sprintf("These shards cannot be read: %s. Their tenants are missing, and so are the moves if one of them holds the directory.", strings.Join(down, ", "))
	}
	slices.SortFunc(all.Tenants, func(a, b overview.Tenant) int { return a.Compare(b.TenantKey) })
	return r.showTenants(all, q), c.lifetime.Err()
}

// showTenants refreshes the page only during a move, because each reading counts all unfinished commands.
func (r *request) showTenants(l tenantList, q overview.TenantQuery) page {
	var next string
	if len(l.Tenants) > tenantsPerPage {
		l.Tenants = l.Tenants[:tenantsPerPage]
		last := l.Tenants[tenantsPerPage-1]
		next = fmt.Sprintf("%d/%s/%s", last.Rank, last.Name, last.Shard)
	}
	l.Name = q.Contains
	l.Pager = r.pager("after", next)
	l.Moves = slices.DeleteFunc(l.Moves, func(m placement.Move) bool {
		return m.Result == placement.Moved || !strings.Contains(strings.ToLower(m.Tenant), strings.ToLower(l.Name))
	})
	moving := slices.ContainsFunc(l.Moves, func(m placement.Move) bool { return !m.Ended() })
	l.MoreMoves = max(len(l.Moves)-maxShownMoves, 0)
	l.Moves = l.Moves[:len(l.Moves)-l.MoreMoves]
	for i := range l.Moves {
		r.hideErrors(&l.Moves[i].Error, &l.Moves[i].Obstacle)
	}
	return page{Template: "tenants", Title: "Tenants", Data: l, Static: !moving,
		Subtitle: "Each tenant's state and backlog. Those that need attention come first."}
}
