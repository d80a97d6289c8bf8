package overview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/safetext"
)

// OnShard adds --shard to a command line, or to the commands in backquotes in a text, unless shard is empty.
func OnShard(shard, text string) string {
	if shard == "" {
		return text
	}
	return strings.ReplaceAll("`"+text, "`"+safetext.Command("daybook")+" ", "`"+safetext.Command("daybook --shard %s", shard)+" ")[1:]
}

// Unreachable returns the reading of a shard that could not be read.
func Unreachable(shard string, err error) Reading {
	r := Reading{Shard: shard}
	remedy := "Check that its database is running and that its URL is correct."
	if pgsql.Is(err, pgsql.InsufficientPrivilege) {
		remedy = "Apply `daybook grants` to this role again, as the owner."
	}
	r.report(Problem{Detail: strings.Join(strings.Fields(strings.NewReplacer(":\n", ": ", "\n", "; ").Replace(err.Error())), " ")}, Critical, ShardUnread,
		"It cannot be read, so its tenants may be without service.", remedy)
	return r
}

// Merge returns a reading that has only the problems of all shards. They include the shards that are known to exist but
// have no reading.
func Merge(shards ...Reading) Reading {
	all := Reading{Problems: []Problem{}}
	var absent []string
	var first string
	for _, r := range shards {
		for _, p := range r.Problems {
			p.Subject.Shard, p.Summary = r.Shard, fmt.Sprintf("Shard %s: %s", r.Shard, p.Summary)
			all.Problems = append(all.Problems, p)
		}
		if absent = append(absent, r.knownShards...); all.cluster == "" {
			all.cluster, first = r.cluster, r.Shard
		} else if cmp.Or(r.cluster, all.cluster) != all.cluster {
			all.report(Problem{}, Critical, ShardUnread, fmt.Sprintf("Shard %s belongs to another set of shards than %s.", r.Shard, first), "Correct the URLs.")
		}
	}
	slices.Sort(absent)
	for _, name := range slices.Compact(absent) {
		if !slices.ContainsFunc(shards, func(r Reading) bool { return r.Shard == name }) {
			all.report(Problem{}, Warning, ShardUnread, fmt.Sprintf("Shard %s was not checked, because its database was not given.", name),
				"Give all shards in DAYBOOK_SHARD_URLS or --shard-url, or to NewShards.")
		}
	}
	all.checkCopies(shards, !slices.ContainsFunc(all.Problems, func(p Problem) bool { return p.Kind == ShardUnread }) &&
		!slices.ContainsFunc(shards, func(r Reading) bool { return r.cluster == "" }))
	all.rankProblems()
	return all
}

// tenantCopy is a tenant on one shard. Move is the number of its latest move there, or 0.
type tenantCopy struct {
	State tenancy.State
	Move  int64
	shard string
}

// checkCopies reports the first tenants that a restore has left on two shards or, if all shards were read, on none.
func (r *Reading) checkCopies(shards []Reading, allRead bool) {
	copies := map[string][]tenantCopy{}
	for _, s := range shards {
		for name, c := range s.copies {
			c.shard = s.Shard
			copies[name] = append(copies[name], c)
		}
	}
	limit := len(r.Problems) + 10
	for _, name := range slices.Sorted(maps.Keys(copies)) {
		held := slices.DeleteFunc(copies[name], func(c tenantCopy) bool { return c.State == tenancy.Unknown || c.State == tenancy.Left })
		slices.SortFunc(held, func(a, b tenantCopy) int { return cmp.Compare(b.Move, a.Move) })
		moving := slices.ContainsFunc(held, func(c tenantCopy) bool { return c.State == tenancy.Leaving || c.State == tenancy.Arriving })
		switch about := (Problem{Subject: Subject{Tenant: name}}); {
		case len(r.Problems) >= limit:
			return
		case len(held) > 1 && !moving:
			r.report(about, Critical, TenantStuck, fmt.Sprintf("Tenant %s is on shard %s, but shard %s has an older copy.", name, held[0].shard, held[1].shard),
				fmt.Sprintf("Call Shards.Move with %q, which removes the older copy and anything written to it.", held[0].shard))
		case len(held) == 0 && allRead:
			r.report(about, Critical, TenantStuck, fmt.Sprintf("Tenant %s is on no shard.", name),
				"If it was being added or adopted, repeat that call. Otherwise restore a backup that has it.")
		}
	}
}
