package projection

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// largeLoad is the number of rows that repays dropping and creating the indexes of a table.
const largeLoad = 1000

// defersIndexes reports whether the table of the bound build may lack its indexes until its first rows are committed. Only
// a worker defers them.
func (c *compiled) defersIndexes() bool {
	if c.background == nil {
		return false
	}
	b := c.build
	return b.Role == versions.Building && !b.Complete && !b.IsInline() && b.Segments == 1 && len(c.view.indexes)+len(c.view.search) > 0
}

// indexingBulk builds the indexes after it has written its rows, if those are many and the table's first.
type indexingBulk struct{ *bulkFold }

// Flush needs a transaction that has not used the table yet.
func (b indexingBulk) Flush(ctx context.Context, tx pgx.Tx) error {
	c := b.buffer.c
	if !c.defersIndexes() {
		return b.bulkFold.Flush(ctx, tx)
	}
	if b.Rows() >= largeLoad {
		if err := c.build.DeferIndexes(ctx, c.background); err != nil && ctx.Err() == nil {
			level := slog.LevelWarn
			if pgsql.IsContention(err) {
				level = slog.LevelInfo
			}
			cmp.Or(c.logger.Load(), slog.Default()).Log(ctx, level, "projection: a view is loaded with its indexes in place, which is slower",
				"view", c.view.name, "version", c.view.version, "error", err)
		}
	}
	awaits, err := c.build.AwaitsIndexes(ctx, tx)
	if err != nil {
		return err
	}
	if err := b.bulkFold.Flush(ctx, tx); err != nil || !awaits {
		return err
	}
	return c.build.RestoreIndexes(ctx, tx)
}

// restoreIndexes undoes an [indexingBulk] that did not commit. It precedes each ordinary batch, so that a row
// which an index refuses fails with its event.
func (c *compiled) restoreIndexes(ctx context.Context) error {
	if !c.defersIndexes() {
		return nil
	}
	awaits, err := c.build.AwaitsIndexes(ctx, c.background)
	if pgsql.IsMissing(err) || pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return nil // the batch fails too, and names the remedy
	}
	if err == nil && awaits {
		err = versions.Transact(ctx, c.background, c.build.Store, c.build.Name, func(tx pgx.Tx, _ []versions.Build) error {
			return c.build.RestoreIndexes(ctx, tx)
		})
	}
	if err != nil {
		return errors.Join(err, consumer.ErrInterrupted) // no event is at fault
	}
	return nil
}
