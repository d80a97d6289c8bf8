package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

const maxRounds = 5

// EachShard calls export with the directory of each shard, and adds up the results. A tenant that moves to a shard
// whose turn has passed would be in no file, so EachShard starts again if a tenant has moved meanwhile.
func EachShard(ctx context.Context, cluster *placement.Cluster, dir string, export func(shard, dir string) (int, error)) (written int, err error) {
	if err := checkParent(dir, cluster.Names()); err != nil {
		return 0, fmt.Errorf("daybook: export history: %q: %w", dir, err)
	}
	for range maxRounds {
		before, unknown := departures(ctx, cluster) // a shard that is down must not stop the others
		for _, shard := range cluster.Names() {
			n, failed := export(shard, filepath.Join(dir, shard))
			written += n
			err = errors.Join(err, placement.Blame(shard, failed))
		}
		if err := cmp.Or(err, unknown); err != nil {
			return written, err
		}
		if after, err := departures(ctx, cluster); err != nil || slices.Equal(before, after) {
			return written, err
		}
	}
	return written, errors.New("daybook: export history: tenants keep moving, so the files may lack one: export again when the moves have ended")
}

// departures describes the tenants that have left each shard.
func departures(ctx context.Context, cluster *placement.Cluster) (all []string, _ error) {
	for _, shard := range cluster.Names() {
		for tenant, err := range (tenantsql.Table{DB: cluster.Pools[shard], Schema: cluster.Schema}).All(ctx) {
			if err != nil {
				return nil, placement.Blame(shard, fmt.Errorf("daybook: export history: %w", err))
			}
			if tenant.State == tenancy.Left {
				all = append(all, fmt.Sprintln(shard, tenant.Name, tenant.Since.UnixMicro()))
			}
		}
	}
	return all, nil
}

// checkParent returns an error unless dir can hold a directory for each of the shards.
func checkParent(dir string, shards []string) error {
	names, err := contents(dir)
	if err != nil {
		return err
	}
	others := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(shards, name) })
	for _, name := range others {
		inner, _ := contents(filepath.Join(dir, name)) // fails for a plain file
		if len(others) == len(names) || isData(name) || slices.ContainsFunc(inner, isData) {
			return fmt.Errorf("the directory contains %q, which belongs to none of the shards %q: move it elsewhere, or export to an empty directory", name, shards)
		}
	}
	return nil
}
