package overview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/safetext"
)

// OnShard adds --shard to a command line, or to the commands in backquotes in a text, unless shard is empty.
func OnShard(shard, text string) string {
	if shard == "" {
		return text
	}
	return strings.ReplaceAll("`"+text, "`daybook ", "`"+safetext.Command("daybook --shard %s", shard)+" ")[1:]
}

// Unreachable returns the reading of a shard that could not be read.
func Unreachable(shard string, err error) Reading {
	r := Reading{Shard: shard}
	r.report(Problem{Detail: strings.Join(strings.Fields(err.Error()), " ")}, Critical, ShardUnread,
		"It cannot be read, so its tenants may be without service.", "Check that its database is running and that its URL is correct.")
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
	all.rankProblems()
	return all
}
