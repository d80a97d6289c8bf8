package deadletter

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// Selection identifies the open dead letters to preview, redrive or discard. Create it with [One], [Sequence],
// [OfGroup] or [Matching]. The zero value is invalid.
type Selection struct {
	letter   uuid.UUID
	filter   *Filter
	text     string
	emptyKey bool
}

// One selects a single dead letter by its ID.
func One(letter uuid.UUID) Selection {
	return Selection{letter: letter, text: "letter " + letter.String()}
}

// Sequence selects the dead letter that blocks a partition key of a consumer. sequence is the key, and must not be
// empty. version may be 0 if only one version has such a dead letter. topic is empty except for relays.
func Sequence(consumer string, version int, topic, sequence string) Selection {
	f := Filter{Consumer: consumer, Version: version, Topic: topic, Sequence: sequence}
	return Selection{filter: &f, text: f.String(), emptyKey: sequence == ""}
}

// OfGroup selects the parked dead letters of a group; see [Letters.Groups].
func OfGroup(fingerprint string) Selection {
	return Matching(Filter{Fingerprint: fingerprint, State: Parked})
}

// Matching selects the open dead letters that match f, or only the parked ones if f.State is empty. They must all
// belong to one consumer and version. f.After and f.Limit are ignored.
func Matching(f Filter) Selection {
	f.State = cmp.Or(f.State, Parked)
	f.After, f.Limit = "", 0
	return Selection{filter: &f, text: f.String()}
}

// String describes the selection for display.
func (s Selection) String() string { return s.text }

func (s Selection) validate() error {
	switch {
	case s.filter == nil && s.letter == uuid.Nil:
		return check.Invalid("Selection", "", "selects nothing", "use One, Sequence, OfGroup or Matching")
	case s.filter == nil:
		return nil
	case s.emptyKey:
		return check.Invalid("Selection", s.text, "has an empty partition key", "name the partition key, or use One or Matching")
	case *s.filter == (Filter{State: Parked}):
		return check.Invalid("Selection", s.text, "selects every dead letter", "name at least the consumer")
	case !s.filter.onlyOpen():
		return check.Invalid("Selection", s.text, "selects closed dead letters", "select open ones, or reopen a discarded one with Undo")
	}
	return s.filter.validate()
}

// Preview summarizes the dead letters that a [Selection] matches.
type Preview struct {
	Consumer string `json:"consumer"`
	Version  int    `json:"version"`
	// Letters is the number of selected dead letters, including NotFirst and Planned.
	Letters int `json:"letters"`
	// NotFirst counts those whose partition key has an earlier open dead letter. Planned counts those whose key is in a
	// running plan. A redrive skips both.
	NotFirst int `json:"not_first"`
	Planned  int `json:"planned"`
	// Queued is the number of messages known to be queued behind the selected dead letters.
	Queued int64 `json:"queued"`
	// Examples are the first ten selected dead letters, by position.
	Examples []Letter `json:"examples"`
}

// Preview summarizes the dead letters that s currently matches, without changing them. It returns [ErrNotFound] if
// there are none, and a [*RefusedError] if they belong to several consumers or versions.
func (l *Letters) Preview(ctx context.Context, s Selection) (Preview, error) {
	if err := s.validate(); err != nil {
		return Preview{}, err
	}
	return read(ctx, l, "preview", func(tx pgx.Tx) (Preview, error) {
		o, err := l.resolveOwner(ctx, tx, "preview", s)
		if err != nil {
			return Preview{}, err
		}
		m, err := l.match(ctx, tx, "preview", s, o, "nth <= 10", 0)
		if err != nil {
			return Preview{}, err
		}
		rows, _ := tx.Query(ctx, l.sql(examplesSQL), m.ids)
		m.Examples, err = bulk.Collect(rows, (*Letter).scanTargets)
		return m.Preview, err
	})
}

const examplesSQL = `SELECT ` + letterColumns + ` FROM {schema}.letters l WHERE l.letter = ANY($1) ORDER BY l.position, l.topic`

type matches struct {
	Preview
	ids []pgtype.UUID
}

// match counts the selected dead letters. It also returns, in position order, the IDs of those that satisfy the SQL
// condition keep; see matchSQL. It fails if it selects none, or more than a nonzero expect.
func (l *Letters) match(ctx context.Context, tx pgx.Tx, operation string, s Selection, o parking.Owner, keep string, expect int) (m matches, err error) {
	m.Consumer, m.Version = o.Consumer, o.Version
	sql, args := s.matchSQL(o, keep)
	err = tx.QueryRow(ctx, l.sql(sql), args...).Scan(&m.Letters, &m.NotFirst, &m.Planned, &m.Queued, &m.ids)
	return m, cmp.Or(err, s.checkCount(operation, m.Letters, expect))
}

func (s Selection) checkCount(operation string, selected, expect int) error {
	switch err := bulk.Confirmed(selected, expect, "dead letters"); {
	case err != nil:
		return refuse(operation, uuid.Nil, "%v", err)
	case selected == 0 && s.filter == nil:
		return refuse(operation, s.letter, "it is no longer open")
	case selected == 0:
		return fmt.Errorf("%w: no open dead letter matches %s", ErrNotFound, s)
	}
	return nil
}

// matchSQL returns a query that counts the selected dead letters and lists those that satisfy the SQL condition keep.
// The condition can use three columns: nth (the rank by position), first (the key is blocked at this dead letter) and
// planned (a running plan has the key).
func (s Selection) matchSQL(o parking.Owner, keep string) (string, []any) {
	var f Filter
	if s.filter != nil {
		f = *s.filter
		f.Consumer, f.Version = o.Consumer, o.Version
	}
	q := f.query()
	q.Seek(s.filter == nil, "l.letter = %s::uuid", s.letter)
	owner := q.Bind("r.consumer = %s AND r.version = %s::int", o.Consumer, o.Version)
	return fmt.Sprintf(`
WITH planned AS MATERIALIZED (SELECT r.topic, r.sequence FROM (`+parking.PlannedSQL+`) r WHERE %s),
m AS MATERIALIZED (
  SELECT l.letter, row_number() OVER (ORDER BY l.position, l.topic) AS nth, (l.topic, l.sequence) IN (SELECT topic, sequence FROM planned) AS planned,
         coalesce(p.first_position = l.position OR p.first_position < l.position AND NOT EXISTS (
           `+parking.OpenOfKeySQL("l.consumer", "l.version", "l.topic", "l.sequence")+` AND own.position < l.position), true) AS first, p.queued
    FROM {schema}.letters l
    LEFT JOIN LATERAL (`+parking.BlockedKeySQL("l.consumer", "l.version", "l.topic", "l.sequence")+`) p ON true
   WHERE %s AND %s)
SELECT count(*) AS total, count(*) FILTER (WHERE NOT first) AS not_first, count(*) FILTER (WHERE first AND planned) AS planned,
       coalesce(sum(queued), 0)::bigint, array_agg(letter ORDER BY nth) FILTER (WHERE %s) AS letters FROM m`, owner, q.Indexed, q.Residual, keep), q.Args
}

// resolveOwner returns the consumer and version that the selected dead letters belong to. It refuses if there are
// several.
func (l *Letters) resolveOwner(ctx context.Context, tx pgx.Tx, operation string, s Selection) (o parking.Owner, err error) {
	if s.filter == nil {
		dl, err := l.loadOpen(ctx, tx, operation, s.letter)
		return l.owner(dl.Consumer, dl.Version), err
	}
	if s.filter.Version != 0 {
		return l.owner(s.filter.Consumer, s.filter.Version), nil
	}
	owners, err := l.findOwners(ctx, tx, *s.filter)
	switch {
	case err != nil:
		return o, err
	case len(owners) == 0:
		return o, fmt.Errorf("%w: no open dead letter matches %s", ErrNotFound, s)
	case len(owners) > 1:
		var names []string
		for _, o := range owners {
			names = append(names, fmt.Sprintf("%s v%d", o.Consumer, o.Version))
		}
		return o, refuse(operation, uuid.Nil, "%s matches several consumers: name one of %s, and its version", s, strings.Join(names, ", "))
	}
	return l.owner(owners[0].Consumer, owners[0].Version), nil
}

// loadOpen loads a dead letter, and refuses the operation if it is closed.
func (l *Letters) loadOpen(ctx context.Context, tx pgx.Tx, operation string, id uuid.UUID) (Letter, error) {
	dl, err := l.load(ctx, tx, id)
	if err == nil && !dl.State.Open() {
		err = refuse(operation, id, "it is %s, no longer open", dl.State)
	}
	return dl, err
}

func (l *Letters) owner(consumer string, version int) parking.Owner {
	return parking.Owner{Schema: l.cfg.Schema, Consumer: consumer, Version: version}
}

// findOwners returns up to ten consumer versions that have open dead letters. It applies only the consumer, group,
// partition key, tenant, type and kind of f.
func (l *Letters) findOwners(ctx context.Context, tx pgx.Tx, f Filter) ([]parking.Owner, error) {
	rows, _ := tx.Query(ctx, l.sql(ownersSQL), f.Consumer, f.Fingerprint, f.Topic, f.Sequence, f.Tenant, f.Type, f.Kind)
	return pgx.CollectRows(rows, pgx.RowToStructByNameLax[parking.Owner])
}

// ownersSQL skips through the index from one consumer version to the next, and filters them.
const ownersSQL = `
WITH RECURSIVE o AS (
  (SELECT l.consumer, l.version FROM {schema}.letters l WHERE ` + isOpen + ` AND l.consumer >= $1 ORDER BY l.consumer, l.version LIMIT 1)
  UNION ALL
  SELECT n.consumer, n.version FROM o, LATERAL (
    SELECT l.consumer, l.version FROM {schema}.letters l
     WHERE ` + isOpen + ` AND (l.consumer, l.version) > (o.consumer, o.version) ORDER BY l.consumer, l.version LIMIT 1) n
   WHERE $1 = '' OR n.consumer = $1)
SELECT o.consumer, o.version FROM o
 WHERE ($1 = '' OR o.consumer = $1)
   AND ($2 = '' OR EXISTS (SELECT FROM {schema}.letters l WHERE ` + isOpen + ` AND l.consumer = o.consumer AND l.version = o.version AND l.fingerprint = $2))
   AND ($4 = '' OR EXISTS (SELECT FROM {schema}.letters l WHERE ` + isOpen + ` AND l.consumer = o.consumer AND l.version = o.version AND l.topic = $3 AND l.sequence = $4))
   AND ($5::text = '' AND $6::text = '' AND $7::text = '' OR EXISTS (
        SELECT FROM {schema}.letters l WHERE ` + isOpen + ` AND l.consumer = o.consumer AND l.version = o.version
           AND $5 IN ('', l.tenant) AND $6 IN ('', l.type) AND $7 IN ('', l.kind) OFFSET 0))
 LIMIT 10`
