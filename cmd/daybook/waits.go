package main

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/blocking"
)

const noAnswer = "The database does not answer. If the URL leads through a pooler, all its connections may be waiting for a lock: " +
	"run `daybook status` with a direct URL."

// watchWaits says on stderr what keeps a slow command waiting, once for each cause. The command itself goes on.
func (s *settings) watchWaits(ctx context.Context, cfg *pgxpool.Config, shard string) (stop func()) {
	prefix := "Waiting: "
	if shard != "" {
		prefix = "Waiting for shard " + shard + ": "
	}
	application := cfg.ConnConfig.RuntimeParams["application_name"]
	schema := s.schema
	const remembered = 20
	var said []string // the remedies identify the causes
	return new(blocking.Observer).Watch(ctx, cfg.Copy(), schema, func(scene blocking.Scene, err error) {
		say := func(cause, remedy string) {
			if !slices.Contains(said, remedy) {
				printf(s.errOut, "%s%s%s\n", prefix, cause, remedy)
				said = append(said[max(len(said)-remembered, 0):], remedy)
			}
		}
		if errors.Is(err, context.DeadlineExceeded) {
			say("", noAnswer)
		}
		if scene.Standbys != nil {
			say(scene.Standbys.Summary()+" ", scene.Standbys.Remedy())
		}
		for _, h := range scene.Holds {
			waits := h.Age() >= blocking.Lasting && slices.ContainsFunc(h.Waiters, func(w blocking.Session) bool { return w.Application == application })
			locksStore := slices.ContainsFunc(h.Locks, func(l blocking.Lock) bool { return l.Schema == schema && l.IsLasting() })
			isOwn := h.Holder.Application == application && !waits
			if (waits || locksStore) && !isOwn && !h.AwaitsStandby {
				say(h.Summary()+" ", h.Remedy())
			}
		}
	})
}
