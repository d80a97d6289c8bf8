package overview

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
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
	} else if history, ok := errors.AsType[*eventstore.HistoryError](err); ok {
		remedy = "Its history may have changed: " + history.Remedy + "."
	} else if errors.Is(err, placement.ErrNoShard) {
		remedy = "Correct its URL, or restore it from its backup. Call Shards.Migrate only for a new shard."
	}
	r.report(Problem{Detail: strings.Join(strings.Fields(strings.NewReplacer(":\n", ": ", "\n", "; ").Replace(err.Error())), " ")}, Critical, ShardUnread,
		"It cannot be read, so its tenants may be without service.", remedy)
	return r
}

// Merge returns a reading that has only the problems of all shards, and the speed-ups that are off. The problems include
// the shards that are known to exist but have no reading.
func Merge(shards ...Reading) Reading {
	all := Reading{Problems: []Problem{}, SpeedupsOff: speedupsOff(shards...)}
	var absent []string
	var first string
	for _, r := range shards {
		for _, p := range r.Problems {
			all.Problems = append(all.Problems, p.ofShard(r.Shard))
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

func (p Problem) ofShard(name string) Problem {
	p.Subject.Shard = name
	p.Summary = fmt.Sprintf("Shard %s: %s", name, p.Summary)
	return p
}

const recoverMove = "Recover the target of its move to a time after the move, or the source to a time before it."

// checkCopies reports the first tenants that a restore has left on two shards or, if all shards were read, on none.
func (r *Reading) checkCopies(shards []Reading, allRead bool) {
	copies := map[string]placement.Copies{}
	for _, s := range shards {
		for name, c := range s.copies {
			copies[name] = append(copies[name], placement.Copy{Copy: c, Shard: s.Shard})
		}
	}
	if allRead {
		r.checkArrivals(shards)
	}
	limit := len(r.Problems) + 10
	for _, name := range slices.Sorted(maps.Keys(copies)) {
		all := copies[name]
		newest, found := all.Newest()
		left := all.LastLeft()
		// The shards are read at different times, so a running move can show a source that has left since.
		older := slices.DeleteFunc(all.Older(), func(c placement.Copy) bool { return c.State == tenancy.Leaving && c.Fence == tenantsql.Unfenced })
		rest := slices.DeleteFunc(slices.Clone(all), func(c placement.Copy) bool { return c.State == tenancy.Unknown || c.State == tenancy.Left })
		on := func(c placement.Copy, command string) string {
			return "`" + safetext.Command("daybook --shard %s tenant "+command, c.Shard, name) + "`"
		}
		switch about := (Problem{Subject: Subject{Tenant: name}}); {
		case len(r.Problems) >= limit:
			return
		case len(older) > 0:
			r.Problems = slices.DeleteFunc(r.Problems, func(p Problem) bool {
				return p.oneOutdatedCopy && p.Subject == Subject{Tenant: name, Shard: older[0].Shard}
			})
			r.report(about, Critical, TenantStuck, fmt.Sprintf("Tenant %s is on shard %s, but shard %s has an older copy.", name, newest.Shard, older[0].Shard),
				fmt.Sprintf("Remove it with %s. If that finds writes which shard %s lacks, save them with %s, repeat them through the application, and add --discard-writes.",
					on(older[0], "evict %s"), newest.Shard, on(older[0], "export %s FILE")))
		case found || !allRead:
		case len(rest) == 0 && left.Copied > 0:
			r.report(about, Critical, TenantStuck, fmt.Sprintf("Tenant %s is on no shard since it left shard %s.", name, left.Shard),
				recoverMove+" To go on without its history, run "+suggest("daybook --shard SHARD tenant add %s --force", name)+" with that target.")
		case len(rest) == 0:
			r.report(about, Critical, TenantStuck, fmt.Sprintf("Tenant %s is on no shard.", name),
				"If it was being added or adopted, repeat that call. Otherwise restore a backup that has it.")
		case rest[0].Fence == tenantsql.Outdated, rest[0].Fence == tenantsql.Held && all.Partial(rest[0]):
			r.report(about, Critical, TenantStuck, fmt.Sprintf("Tenant %s has only an incomplete copy, on shard %s.", name, rest[0].Shard),
				recoverMove+" To go on without the missing writes, run "+on(rest[0], "release %s --force")+".")
		}
	}
}
