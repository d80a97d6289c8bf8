package placement

import (
	"cmp"
	"slices"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Copy is a tenant on a named shard.
type Copy struct {
	tenantsql.Copy
	Shard string
}

// Copies are the rows that the shards have for one tenant. Only a restore gives a tenant two complete copies.
type Copies []Copy

// On returns the row of shard. Its state is [tenancy.Unknown] if there is none.
func (all Copies) On(shard string) Copy {
	if i := slices.IndexFunc(all, func(c Copy) bool { return c.Shard == shard }); i >= 0 {
		return all[i]
	}
	return Copy{}
}

// LastLeft returns the row of the shard that handed the tenant over last. It is zero if the tenant has left none.
func (all Copies) LastLeft() (last Copy) {
	for _, c := range all {
		if c.State == tenancy.Left && c.Copied >= last.Copied {
			last = c
		}
	}
	return last
}

// complete reports whether c had all of the tenant's data at some time. An arriving copy has it once the source has left
// with the same number.
func (all Copies) complete(c Copy) bool {
	if c.State == tenancy.Arriving {
		return c.Copied > 0 && c.Copied == all.LastLeft().Copied
	}
	return c.State != tenancy.Unknown && c.State != tenancy.Left
}

// Newest returns the complete copy that the latest move has made, unless it is outdated.
func (all Copies) Newest() (_ Copy, found bool) {
	candidates := slices.DeleteFunc(slices.Clone(all), func(c Copy) bool { return !all.complete(c) || c.Fence == tenantsql.Outdated })
	if len(candidates) == 0 {
		return Copy{}, false
	}
	rank := func(c Copy) int {
		switch {
		case c.Fence != tenantsql.Unfenced:
			return 2
		case c.State == tenancy.Leaving, c.State == tenancy.Arriving:
			return 1
		}
		return 0
	}
	return slices.MinFunc(candidates, func(a, b Copy) int {
		return cmp.Or(cmp.Compare(b.Copied, a.Copied), cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Shard, b.Shard))
	}), true
}

// Older returns the copies that the newest one has replaced, with or without a fence. The target of a move in progress is
// not among them.
func (all Copies) Older() (older Copies) {
	newest, found := all.Newest()
	for _, c := range all {
		switch {
		case !found, c == newest, c.State == tenancy.Unknown, c.State == tenancy.Left, c.State == tenancy.Deleting, c.State == tenancy.Deleted:
		case c.Fence == tenantsql.Outdated,
			c.State == tenancy.Arriving && c.Mover < newest.Copied,
			c.State != tenancy.Arriving && (c.Copied < newest.Copied || c.Fence == tenantsql.Held):
			older = append(older, c)
		}
	}
	return older
}

// Partial reports whether c is an unfinished copy of a tenant that no shard has in full. The target of a move is in that
// state if it was restored from a backup that was taken during the move.
func (all Copies) Partial(c Copy) bool {
	_, found := all.Newest()
	return !found && c.State == tenancy.Arriving && slices.ContainsFunc(all, func(source Copy) bool { return source.State == tenancy.Left })
}

// unsettled returns the older copies that are not yet marked as outdated.
func (all Copies) unsettled() Copies {
	return slices.DeleteFunc(all.Older(), func(c Copy) bool { return c.Fence == tenantsql.Outdated })
}
