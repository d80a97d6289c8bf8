package aggregate

import (
	"context"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
)

// cacheUses lists the cached streams of one command. A state above the size of its cache stays there until the last
// command on its stream has ended.
type cacheUses []cacheUse

type cacheUse struct {
	cache  *cache
	stream eventstore.StreamID
}

// add does nothing if u or c is nil.
func (u *cacheUses) add(c *cache, stream eventstore.StreamID) {
	if u != nil && c != nil {
		c.enter(stream)
		*u = append(*u, cacheUse{c, stream})
	}
}

func (u *cacheUses) end() {
	for _, use := range *u {
		use.cache.leave(use.stream)
	}
}

// loadTogether is load for a command. Of the commands that find no cached state, one replays the stream. The others wait
// and continue from its state. Each still reads the later events, because the replay may have begun before its call.
//
// A command that holds a connection does not wait, because the replay may need that connection.
func (r *repository) loadTogether(ctx context.Context, w *Work, stream eventstore.StreamID) (loaded, error) {
	if r.cache == nil || !r.useQueues || w.locked || joined.Active(ctx) {
		return r.load(ctx, stream)
	}
	if _, cached := r.cache.get(stream); cached {
		return r.load(ctx, stream)
	}
	own, err := r.cache.loading.lock(ctx, stream)
	if err != nil {
		return loaded{}, err
	}
	// After a cancellation, the next command replays the stream for the rest.
	defer func() { r.cache.loading.unlock(stream, own, ctx.Err() == nil) }()
	return r.load(ctx, stream)
}
