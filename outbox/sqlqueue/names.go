package sqlqueue

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	// PostgreSQL truncates identifiers to 63 bytes. Topics of these lengths or more can share a table name.
	longForMessages = 63 - len("watermill_")
	longForOffsets  = 63 - len("watermill_offsets_")
	// ownerPrefix starts the comment that records the topic of a table with a truncated name.
	ownerPrefix = "daybook topic "
)

var legalTopic = regexp.MustCompile(`^[A-Za-z0-9$:._-]+$`)

// tableNames maps topics to the names that watermill-sql puts into table names. A topic keeps its name unless
// watermill-sql refuses it, or one of its tables would be a relation of another topic. It is safe for concurrent use.
type tableNames struct {
	pool     *pgxpool.Pool
	known    sync.Map      // topic to name, once its table exists
	creating chan struct{} // at most one connection waits for the advisory lock
}

func messagesTable(name string) string { return pgx.Identifier{"watermill_" + name}.Sanitize() }

// expand fills in the tables of a topic.
func expand(sql, name string) string {
	return strings.NewReplacer("{messages}", messagesTable(name), "{offsets}", messagesTable("offsets_"+name)).Replace(sql)
}

// lookUp returns the name that a topic has in its table names.
func (n *tableNames) lookUp(ctx context.Context, topic string) (string, error) {
	if name, ok := n.known.Load(topic); ok {
		return name.(string), nil
	}
	var (
		moved, hasMessages, hasOffsets, foreign bool
		comment                                 string
	)
	derived := broker.DeriveName(topic)
	err := n.pool.QueryRow(ctx, relationsSQL, messagesTable(derived), messagesTable(topic), messagesTable("offsets_"+topic)).
		Scan(&moved, &hasMessages, &hasOffsets, &foreign, &comment)
	if err != nil {
		return "", fmt.Errorf("find the table: %w", err)
	}
	switch owner, owned := strings.CutPrefix(comment, ownerPrefix); {
	case moved:
		n.known.Store(topic, derived)
		return derived, nil
	case broker.Name(topic, legalTopic.MatchString(topic)) != topic,
		foreign, owned && owner != topic, len(topic) >= longForOffsets && hasOffsets && !hasMessages:
		return derived, nil
	case hasMessages && hasOffsets && (owned || len(topic) < longForMessages):
		n.known.Store(topic, topic)
	}
	return topic, nil
}

// create calls initialize, under an advisory lock, to create the tables of a topic. It returns the name that they use.
func (n *tableNames) create(ctx context.Context, topic string, initialize func(name string) error) (string, error) {
	select {
	case n.creating <- struct{}{}:
		defer func() { <-n.creating }()
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
	lock, disconnect, err := pgsql.Connect(ctx, n.pool.Config()) // the pool may have only one connection
	if err != nil {
		return "", err
	}
	defer disconnect()
	if _, err := lock.Exec(ctx, lockSQL); err != nil {
		return "", err
	}
	name, err := n.lookUp(ctx, topic)
	if err != nil {
		return "", err
	}
	if err := initialize(name); err != nil || len(name) < longForMessages {
		return name, err
	}
	owner, err := n.recordOwner(ctx, topic)
	if err != nil || owner == topic {
		return name, err
	}
	name = broker.DeriveName(topic)
	return name, initialize(name)
}

// recordOwner stores the owning topic in the comment of a table with a truncated name, unless the table has a comment
// or belongs to another role. If the table already has messages, their topic is the owner.
func (n *tableNames) recordOwner(ctx context.Context, topic string) (owner string, err error) {
	var comment string
	table := messagesTable(topic)
	err = n.pool.QueryRow(ctx, strings.ReplaceAll(ownerSQL, "{table}", table), table, topic, ownerPrefix).Scan(&owner, &comment)
	if errors.Is(err, pgx.ErrNoRows) {
		return topic, nil
	}
	if err == nil {
		_, err = n.pool.Exec(ctx, "COMMENT ON TABLE "+table+" IS "+comment)
	}
	return owner, err
}

const (
	lockSQL = `BEGIN; SELECT pg_advisory_xact_lock(hashtextextended('daybook sqlqueue tables', 0))`

	relationsSQL = `
SELECT to_regclass($1) IS NOT NULL, m IS NOT NULL, o IS NOT NULL,
       m IS NOT NULL AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = m AND attname = 'payload')
    OR o IS NOT NULL AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = o AND attname = 'offset_acked'),
       coalesce(obj_description(m, 'pg_class'), '')
  FROM to_regclass($2) m, to_regclass($3) o`

	ownerSQL = `
SELECT t.topic, quote_literal($3::text || t.topic)
  FROM pg_class c, (SELECT coalesce((SELECT metadata->>'ce_topic' FROM {table} LIMIT 1), $2::text) AS topic) t
 WHERE c.oid = to_regclass($1) AND obj_description(c.oid, 'pg_class') IS NULL AND pg_has_role(c.relowner, 'USAGE')`
)
