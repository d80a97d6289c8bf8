package commands

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/outbox"
)

// Schema names the PostgreSQL schema of a store. The zero value means [outbox.DefaultSchema].
type Schema string

// Enqueue calls [Schema.Enqueue] for the store in [outbox.DefaultSchema].
func Enqueue(ctx context.Context, tx pgx.Tx, commands ...bus.Command) error {
	return Schema(outbox.DefaultSchema).Enqueue(ctx, tx, commands...)
}

// Enqueue stores commands in the caller's transaction, so they are executed only if tx commits. Create the commands
// with [bus.Bus.Prepare]. The metadata of ctx is merged into theirs. Commands of one target run in the order in which
// they were enqueued, and commands without a target are unordered. The dispatcher finds them within a second, or at
// once if you call the store's Wake method after the commit.
//
// A command with a key from [bus.WithKey] gets its ID from [OperationID]. Any other command keeps its ID, or gets a new
// one if it has none. Enqueuing the same ID, or the same scope and key, again has no second effect.
//
// Without such a key, Enqueue costs one round trip, and the command has no operation until it finishes. With a key,
// Enqueue costs two more round trips, and the operation can be queried as soon as tx commits. If the key was used for a
// different command, Enqueue returns an [*eventstore.ReusedKeyError]; roll back tx.
//
// An invalid command causes an [*eventstore.InvalidError] and leaves tx usable. After any other error, roll back tx.
// The advice for [outbox.Schema.Enqueue] applies here too.
func (s Schema) Enqueue(ctx context.Context, tx pgx.Tx, commands ...bus.Command) error {
	messages := make([]outbox.Message, len(commands))
	keyed := keyedCommands{tx: tx, schema: cmp.Or(string(s), string(outbox.DefaultSchema))}
	for i, c := range commands {
		c, err := assignIdentity(ctx, c)
		var m outbox.Message
		if err == nil {
			m, err = encodeCommand(c)
		}
		if err != nil {
			return fmt.Errorf("commands: enqueue %q: %w", c.Type, err)
		}
		messages[i] = m
		if tx != nil && hasCallerKey(c) { // the outbox reports a nil tx
			keyed.commands = append(keyed.commands, c)
		}
	}
	if replay.ActiveIn(ctx, tx) {
		return nil
	}
	err := keyed.check(ctx)
	if err == nil {
		err = outbox.Schema(s).Enqueue(ctx, tx, messages...)
	}
	if err == nil {
		err = keyed.record(ctx)
	}
	if err != nil {
		return fmt.Errorf("commands: enqueue: %w", pgsql.MarkOwn(err))
	}
	return nil
}

// keyedCommands creates the operations of commands that have a caller's key and are enqueued in the caller's
// transaction.
type keyedCommands struct {
	tx       pgx.Tx
	schema   string
	commands []bus.Command

	// Set by check.
	secret   []byte
	keyring  keyring.Finder
	requests map[string][]byte // fingerprints by operation ID
	unseen   []bus.Command
}

// check returns an [*eventstore.ReusedKeyError] if a key belongs to a different command. It writes nothing.
func (k *keyedCommands) check(ctx context.Context) error {
	if len(k.commands) == 0 {
		return nil
	}
	ids := make([]string, len(k.commands))
	for i, c := range k.commands {
		ids[i] = c.ID.String()
	}
	requests := map[string][]byte{}
	b := &pgx.Batch{}
	b.Queue(pgsql.Expand(secretSQL, k.schema)).QueryRow(func(row pgx.Row) error { return row.Scan(&k.secret) })
	b.Queue(pgsql.Expand(requestsSQL, k.schema), ids).Query(func(rows pgx.Rows) error {
		var id string
		var request []byte
		_, err := pgx.ForEachRow(rows, []any{&id, &request}, func() error {
			requests[id] = request
			return nil
		})
		return err
	})
	if err := k.tx.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	k.unseen, k.requests = nil, requests
	for i, c := range k.commands {
		var err error
		request, same := requestOf(k.secret, c), true
		switch first, seen := requests[ids[i]]; {
		case !seen:
			k.unseen = append(k.unseen, c)
			requests[ids[i]], err = k.keyring.Fingerprint(ctx, k.tx, k.schema, request)
		case len(first) > 0: // an operation that a dispatcher created has no request
			same, err = request.Matches(first)
		}
		if err != nil {
			return err
		} else if !same {
			return &eventstore.ReusedKeyError{Scope: c.Scope, Key: c.Key}
		}
	}
	return nil
}

// record stores the operations of new keys. If a concurrent transaction stored one first, it checks again.
func (k *keyedCommands) record(ctx context.Context) error {
	if len(k.unseen) == 0 {
		return nil
	}
	slices.SortFunc(k.unseen, func(x, y bus.Command) int { return bytes.Compare(x.ID[:], y.ID[:]) }) // the lock order
	b, add, raced := &pgx.Batch{}, pgsql.Expand(addSQL, k.schema), false
	for _, c := range k.unseen {
		b.Queue(add, c.ID.String(), c.Scope, c.Type, k.requests[c.ID.String()], deadlineOf(c)).Exec(func(tag pgconn.CommandTag) error {
			raced = raced || tag.RowsAffected() == 0
			return nil
		})
	}
	if err := k.tx.SendBatch(ctx, b).Close(); err != nil || !raced {
		return markBusy(err)
	}
	return k.check(ctx)
}

// markBusy marks a deadlock, serialization failure or lock timeout as retryable.
func markBusy(err error) error {
	if pgsql.IsContention(err) {
		return fmt.Errorf("%w: %w", eventstore.ErrBusy, err)
	}
	return err
}

const requestsSQL = `SELECT o.id::text, o.request FROM {schema}.operations o WHERE o.id = ANY ($1::text[]::uuid[])`
