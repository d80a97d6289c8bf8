package browse

import (
	"context"
	"slices"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Stored keys have the tenant before the ID, so a search looks each of its keys up once for each tenant. Its cost
// depends on the number of tenants, and not on their data.
const (
	maxLookups  = 120_000 // in one table
	maxKeyBytes = 8 << 20
	// fewKeys is the most keys that are also tried as prefixes, and in each saga and consumer.
	fewKeys = 5000
)

// SearchScope holds the keys that a search looks for.
type SearchScope struct {
	// Tenant is the only tenant that is searched, or is empty.
	Tenant string
	// IDs are the keys that the text may mean, without a tenant. Keys are their stored forms in each category and tenant.
	IDs, Keys []string
	// Next is the last tenant that is searched, if further ones follow.
	Next string
	// WholeKeysOnly means that the tenants are too many to look for the start of a key.
	WholeKeysOnly bool

	sagaKeys, letterKeys []string
}

func (r Reader) scopeOf(ctx context.Context, q SearchQuery, categories []string) (s SearchScope, err error) {
	var text string
	if s.Tenant, text, err = r.splitTenant(ctx, q); err != nil {
		return s, err
	}
	s.IDs = searchIDs(text, categories)
	keys := inCategories(s.IDs, categories)
	tenants := []string{s.Tenant}
	if s.Tenant == "" {
		if tenants, s.Next, err = r.tenantsToSearch(ctx, q.After, s.IDs, keys); err != nil {
			return s, err
		}
	}
	related := keys
	s.WholeKeysOnly = len(tenants) > 1 && len(tenants)*len(keys) > fewKeys
	if s.WholeKeysOnly { // the streams that are found supply the keys with a category
		related = s.IDs
	}
	for _, tenant := range tenants {
		for _, key := range keys {
			s.Keys = append(s.Keys, tenancy.Key(tenant, key))
		}
		for _, key := range related {
			s.sagaKeys = append(s.sagaKeys, tenancy.Prefix(tenant, key))
			s.letterKeys = append(s.letterKeys, tenancy.Key(tenant, key))
		}
	}
	if s.Tenant != "" && text == "" { // "acme/" is the start of all its streams
		s.Keys = inCategories([]string{tenancy.Prefix(s.Tenant, "")}, categories)
	}
	s.Keys = distinct(s.Keys)
	return s, nil
}

// splitTenant takes the tenant out of a text such as "acme/812" or "order-acme/812".
func (r Reader) splitTenant(ctx context.Context, q SearchQuery) (tenant, text string, err error) {
	plain := plainText(q.Text)
	before, key, found := tenancy.Split(plain)
	if !found {
		return q.Tenant, q.Text, nil
	}
	first := before[strings.LastIndexAny(before, " #")+1:] // the console writes an instance as "checkout acme/812"
	inner := tenancy.OfKey(plain)
	known := []string{q.Tenant}
	if q.Tenant == "" {
		known, err = pgx.CollectRows(r.query(ctx, tenantsql.ExceptSQL()+` AND name IN ($1, $2)`, first, inner), pgx.RowTo[string])
	}
	switch {
	case slices.Contains(known, first):
		return first, key, nil
	case slices.Contains(known, inner):
		return inner, tenancy.TrimKey(inner, plain), nil
	}
	return q.Tenant, q.Text, wrap("the tenants", err)
}

// tenantsToSearch returns as many tenants as one search can cover. The first page begins with "", for keys without one.
func (r Reader) tenantsToSearch(ctx context.Context, after string, ids, keys []string) (tenants []string, next string, err error) {
	owners, err := pgx.CollectOneRow(r.query(ctx, mostOwnersSQL), pgx.RowTo[int])
	if err != nil {
		return nil, "", wrap("the sagas and consumers", err)
	}
	lookups := max(len(keys), len(ids)*owners, 1)
	limit := max(min(maxLookups/lookups, maxKeyBytes/(len(strings.Join(keys, ""))+1)), 1)
	sql := tenantsql.ExceptSQL(tenancy.Left, tenancy.Deleted) + ` AND name > $1 ORDER BY name LIMIT $2`
	tenants, err = pgx.CollectRows(r.query(ctx, sql, after, limit+1), pgx.RowTo[string])
	if len(tenants) > limit {
		tenants = tenants[:limit]
		next = tenants[limit-1]
	}
	if after == "" {
		tenants = slices.Insert(tenants, 0, "")
	}
	return tenants, next, wrap("the tenants", err)
}

// mostOwnersSQL counts the sagas, or the consumers with dead letters if they are more. Each needs its own lookups.
const mostOwnersSQL = `SELECT greatest((` + sagaNamesSQL + ` SELECT count(saga) FROM n), (` + letterQueuesSQL + ` SELECT count(*) FROM c))`

// plainText removes the spaces and punctuation that come with a key which is copied from a sentence.
func plainText(text string) string {
	return strings.Trim(strings.Join(strings.Fields(text), " "), " \"'`#“”‘’()?!,.;:\u200b\ufeff")
}

// searchIDs returns the keys that text may refer to.
func searchIDs(text string, categories []string) []string {
	plain := plainText(text)
	var ids []string
	for _, form := range distinct([]string{strings.TrimSpace(text), plain}) { // punctuation can be part of a key
		ids = append(ids, form)
		i := strings.IndexAny(form, " -/:#")
		if i <= 0 {
			continue
		}
		word := form[:i]
		rest := strings.TrimLeft(form[i+1:], " #")
		if form[i] != '-' || slices.ContainsFunc(categories, func(c string) bool { return strings.EqualFold(c, word) }) {
			ids = append(ids, rest, word+"-"+rest, strings.ToLower(word)+"-"+rest)
		}
	}
	for _, id := range ids {
		if parsed, err := uuid.Parse(id); err == nil {
			ids = append(ids, parsed.String())
		}
	}
	return distinct(append(ids, text))
}

// inCategories returns ids, and the streams that can have them.
func inCategories(ids, categories []string) []string {
	keys := slices.Clone(ids)
	for _, id := range ids {
		for _, c := range categories {
			keys = append(keys, c+"-"+id, c+"-"+c+"-"+id) // some IDs repeat their category
		}
	}
	return distinct(keys)
}
