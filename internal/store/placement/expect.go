package placement

import (
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// ErrNoShard marks the error of [Expect] for a database that has no shard's store.
var ErrNoShard = errors.New("correct the URL and the schema, restore the shard, or call Shards.Migrate if it is new")

// Expect returns an error unless db leads to the store of shard. An empty shard matches every store.
func Expect(ctx context.Context, db pgsql.DB, schema, shard string) error {
	if shard == "" {
		return nil
	} else if err := pgsql.CheckSchema(schema); err != nil {
		return err
	}
	switch name, err := NameOf(ctx, db, schema); {
	case err != nil && !pgsql.IsMissing(err):
		return err
	case name == "":
		return fmt.Errorf("the database is not that of shard %q: %w", shard, ErrNoShard)
	case name != shard:
		return fmt.Errorf("the database is that of shard %q, not %q: correct the URL", name, shard)
	}
	return nil
}
