package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

const shardsVariable = "DAYBOOK_SHARD_URLS"

// readShards sets s.shards from the values of --shard-url or from the environment, and s.tenant from the command line.
func (s *settings) readShards(cmd *cobra.Command, args, entries []string) error {
	if f := cmd.Flag("tenant"); f != nil {
		s.tenant = f.Value.String()
	} else if len(args) > 0 && cmd.HasParent() && cmd.Parent().Name() == "tenant" {
		s.tenant = args[0]
	}
	source := "--shard-url"
	if s.url != "" && len(entries) > 0 {
		return errors.New("give --database or --shard-url, not both")
	} else if s.url == "" && len(entries) == 0 {
		source, entries = shardsVariable, strings.Fields(os.Getenv(shardsVariable))
	}
	s.shards = map[string]string{}
	for i, entry := range entries {
		name, url, _ := strings.Cut(entry, "=")
		// In a list with commas, a later URL and its password would pass for the name of a database.
		if tenancy.CheckName(name) != nil || !strings.HasPrefix(url, "postgres") || strings.Count(url, "://") != 1 {
			return fmt.Errorf("entry %d of %s is not NAME=URL: write s1=postgres://host/name, and repeat the flag or separate the variable's entries with spaces", i+1, source)
		} else if s.shards[name] != "" {
			return fmt.Errorf("%s has shard %q twice: give each shard once", source, name)
		}
		s.shards[name] = url
	}
	if s.shard != "" && tenancy.CheckName(s.shard) != nil { // not quoted, because it may be a URL
		return errors.New("--shard is not a shard's name: give only the name, and NAME=URL in --shard-url")
	} else if s.shard != "" && len(entries) > 0 && s.shards[s.shard] == "" {
		return &exitError{exitRefused, fmt.Errorf("no shard %q in %s; known shards: %s", s.shard, source, strings.Join(s.shardNames(), ", "))}
	}
	return nil
}

func (s *settings) shardNames() []string { return slices.Sorted(maps.Keys(s.shards)) }

// allShards reports whether shards are given and none is selected.
func (s *settings) allShards() bool { return len(s.shards) > 0 && s.shard == "" }

func (s *settings) shardMissing() error {
	return fmt.Errorf("--shard is missing: this command works on one shard, so choose one of %s", strings.Join(s.shardNames(), ", "))
}

// withShards calls f with a pool for each shard. The pools connect on first use, so that a shard can be down.
func (s *settings) withShards(ctx context.Context, f func(*placement.Cluster) error) error {
	if err := pgsql.CheckSchema(s.schema); err != nil {
		return err
	}
	c := &placement.Cluster{Pools: map[string]*pgxpool.Pool{}, Schema: s.schema}
	for _, name := range s.shardNames() {
		cfg, err := poolConfig(s.shards[name])
		if err != nil {
			return placement.Blame(name, err)
		}
		if cfg.MinConns = 0; cfg.ConnConfig.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement {
			cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe // the URL may lead through a pooler
		}
		if c.Pools[name], err = pgxpool.NewWithConfig(ctx, cfg); err != nil {
			return placement.Blame(name, err)
		}
		defer c.Pools[name].Close()
		if !s.reportsWaits {
			defer s.watchWaits(ctx, cfg, name)()
		}
	}
	return f(c)
}

// selectShard sets s.shard to the shard of the command's tenant, unless a shard is selected or there are none.
func (s *settings) selectShard(ctx context.Context) error {
	if !s.allShards() {
		return nil
	} else if s.tenant == "" {
		return s.shardMissing()
	}
	return s.withShards(ctx, func(c *placement.Cluster) (err error) {
		s.shard, _, err = c.Locate(ctx, s.tenant)
		return err
	})
}

// warnOfOtherInboxes names the other shards that have open dead letters of the command's tenant, or may have some.
func (s *settings) warnOfOtherInboxes(ctx context.Context) error {
	return s.withShards(ctx, func(c *placement.Cluster) error {
		for _, shard := range slices.DeleteFunc(c.Names(), func(name string) bool { return name == s.shard }) {
			letters, err := letteradmin.New(c.Pools[shard], deadletter.Config{Schema: s.schema})
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(ctx, placement.Timeout)
			page, err := letters.List(ctx, deadletter.Filter{Tenant: s.tenant, Limit: 1})
			cancel()
			if err != nil {
				printf(s.errOut, "Warning: shard %s cannot be read, and an inbox there may have dead letters of this tenant.\n", shard)
			} else if len(page.Letters) > 0 {
				printf(s.errOut, "Warning: shard %[1]s also has dead letters of this tenant: repeat the command with --shard %[1]s.\n", shard)
			}
		}
		return nil
	})
}
