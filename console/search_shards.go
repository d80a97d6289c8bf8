package console

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
)

// shardMatches is the result of a search on one shard.
type shardMatches struct {
	keyMatches
	Shard  string
	Down   bool
	Notice string
}

// Base is the start of the links to the shard's pages.
func (m shardMatches) Base() string { return shardMark + m.Shard + "/" }

// searchHit is a match of any kind.
type searchHit struct {
	Kind, Name, URL, Tenant, State, Detail string
	At                                     time.Time
}

// Hits lists the matches, with those of each tenant together.
func (m shardMatches) Hits() (hits []searchHit) {
	for _, s := range m.Sagas {
		tenant, _, _ := tenancy.Split(s.Key)
		url := link("saga", "saga", s.Name, "key", s.Key, "run", s.Run)
		hits = append(hits, searchHit{"saga", s.Name + " " + s.Key, url, tenant, s.State, s.Detail, s.ChangedAt})
	}
	for _, l := range m.DeadLetters {
		url := link("deadletter", "id", l.ID)
		hits = append(hits, searchHit{"dead letter", l.Consumer + " " + l.Key, url, tenancy.OfKey(l.Key), l.State, l.Error, l.FailedAt})
	}
	for _, s := range slices.Concat(m.Streams, m.Prefixed) {
		hit := searchHit{"stream", s.ID, link("stream", "id", s.ID), tenancy.OfKey(s.ID), "", s.LastType, s.LastAt}
		if s.Deletion != nil {
			hit.State = "deleted"
		}
		hits = append(hits, hit)
	}
	for _, c := range m.Commands {
		url := link("command", "id", c.ID)
		hits = append(hits, searchHit{"command", c.Type + " " + c.Target, url, c.Tenant, c.Status(), c.Detail(), c.Time()})
	}
	for _, q := range m.Requests {
		url := link("search", "q", q.Key, "tenant", q.Tenant)
		hits = append(hits, searchHit{"request", q.Key, url, q.Tenant, q.State, cmp.Or(q.Reason, q.Code), q.At})
	}
	slices.SortStableFunc(hits, func(a, b searchHit) int { return cmp.Compare(a.Tenant, b.Tenant) })
	return hits
}

type shardSearch struct {
	Shards    []shardMatches
	TenantURL string // set if the text is also a tenant's name
	Nothing   bool
}

// searchShardsPage searches all shards at once. It opens a tenant if the text is its name, and is not also a key.
func (c *Console) searchShardsPage(ctx context.Context, r *request) (page, error) {
	q := r.searchQuery()
	q.After = "" // each shard has its own pages
	text := strings.TrimSpace(q.Text)
	if text == "" {
		return page{Redirect: link("")}, nil
	} else if err := q.Check(); err != nil {
		return page{}, err
	}
	r.hasTenants = true
	d := shardSearch{Shards: make([]shardMatches, len(c.shards))}
	var wg sync.WaitGroup
	for i, name := range slices.Sorted(maps.Keys(c.shards)) {
		wg.Go(func() {
			m := &d.Shards[i]
			m.Shard = name
			err := c.onShard(ctx, r, name, func(ctx context.Context, r *request) (err error) {
				m.keyMatches, err = searchKey(ctx, r, q)
				m.Notice = r.notice
				return err
			})
			m.Down = err != nil // its own page shows the error
		})
	}
	if q.Tenant == "" && tenancy.CheckName(text) == nil {
		if app, err := c.locate(ctx, text); err == nil {
			d.TenantURL = shardMark + app.Shard() + "/" + link("streams", "tenant", text)
		}
	}
	wg.Wait()
	return d.page(text), c.lifetime.Err()
}

func (d shardSearch) page(text string) page {
	p := page{Template: "search-shards", Title: searchTitle(text), Static: true}
	stoppedShort := slices.ContainsFunc(d.Shards, func(m shardMatches) bool { return m.Scope.Next != "" })
	d.Nothing = d.TenantURL == "" && !slices.ContainsFunc(d.Shards, func(m shardMatches) bool { return !m.Empty() })
	switch {
	case slices.ContainsFunc(d.Shards, shardMatches.HasKey):
		for i := range d.Shards {
			d.Shards[i].Prefixed = nil
		}
	case stoppedShort:
	case d.TenantURL != "":
		p.Redirect = d.TenantURL
	case d.Nothing && slices.ContainsFunc(d.Shards, func(m shardMatches) bool { return m.Down }):
		p.status = http.StatusServiceUnavailable
	case d.Nothing:
		p.status = http.StatusNotFound
	}
	p.Data = d
	return p
}
