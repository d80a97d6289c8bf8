package commands

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/command/dispatch/keyed"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/outbox"
)

// Topic is the outbox topic that carries commands.
const Topic = wire.Topic

// Schema names the PostgreSQL schema of a store. The zero value means "daybook".
type Schema string

// Enqueue calls [Schema.Enqueue] for the store in the schema "daybook".
func Enqueue(ctx context.Context, tx pgx.Tx, commands ...bus.Command) error {
	return Schema("").Enqueue(ctx, tx, commands...)
}

// Enqueue stores commands in the caller's transaction, so they are executed only if tx commits. Create the commands
// with [bus.Bus.Prepare]. The metadata of ctx is merged into theirs. Commands of one target run in the order in which
// they were enqueued, and commands without a target are unordered. The dispatcher finds them within a second, or at
// once if you call the store's Wake method after the commit.
//
// A command with a key from [bus.WithKey] gets its ID from its scope and key. Any other command keeps its ID, or gets a
// new one if it has none. Enqueuing the same ID, or the same scope and key, again has no second effect.
//
// Without such a key, Enqueue costs one round trip, and the command has no operation until it finishes. With a key,
// Enqueue costs two more round trips, and the operation can be queried as soon as tx commits. If the key was used for a
// different command, Enqueue returns an [*eventstore.ReusedKeyError]; roll back tx.
//
// An invalid command causes an [*eventstore.InvalidError] and leaves tx usable. After any other error, roll back tx.
// The advice for [outbox.Schema.Enqueue] applies here too.
func (s Schema) Enqueue(ctx context.Context, tx pgx.Tx, commands ...bus.Command) error {
	messages := make([]outbox.Message, len(commands))
	batch := keyed.NewBatch(tx, cmp.Or(string(s), pgsql.DefaultSchema))
	for i, c := range commands {
		c, err := wire.AssignIdentity(ctx, c)
		var m outbox.Message
		if err == nil && tx != nil && !replay.ActiveIn(ctx, tx) {
			c, err = batch.InTenant(ctx, c)
		}
		if err == nil {
			m, err = wire.Encode(c)
		}
		if err != nil {
			return fmt.Errorf("commands: enqueue %q: %w", c.Type, err)
		}
		messages[i] = m
		if tx != nil && wire.HasCallerKey(c) { // the outbox reports a nil tx
			batch.Add(c)
		}
	}
	if replay.ActiveIn(ctx, tx) {
		return nil
	}
	err := batch.Check(ctx)
	if err == nil {
		err = outbox.Schema(s).Enqueue(ctx, tx, messages...)
	}
	if err == nil {
		err = batch.Record(ctx)
	}
	if err != nil {
		return fmt.Errorf("commands: enqueue: %w", pgsql.MarkOwn(err))
	}
	return nil
}
