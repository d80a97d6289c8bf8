package commands

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// hasCallerKey reports whether a command has an idempotency key other than its ID.
func hasCallerKey(c bus.Command) bool { return keyOf(c) != c.ID.String() }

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

// producedOutcome reports whether the stored request hash of a successful outcome belongs to c. It is used when no
// handler can be called, so it tries each form in which a handler could have stored c.
func producedOutcome(c bus.Command, stream string, secret, stored []byte) (bool, error) {
	hash := func(request []byte) []byte { return keydetail.Hash(secret, scopeOf(c), keyOf(c), request) }
	for _, operation := range []string{"handle " + stream, "transact"} {
		for _, detail := range [][]byte{nil, keydetail.Target(c.Target)} {
			request := fmt.Appendf(nil, "%s\x00%s\x00%s%s", operation, c.Type, c.Data, detail)
			if same, err := personal.ParseRequest(request, hash).Matches(stored); same || err != nil {
				return same, err
			}
		}
	}
	return false, nil
}

const requestsSQL = `SELECT o.id::text, o.request FROM {schema}.operations o WHERE o.id = ANY ($1::text[]::uuid[])`
