package deadletter

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// Selection says which open letters are meant. Its zero value selects nothing, and is refused.
type Selection struct {
	letter        uuid.UUID
	filter        *Filter
	text          string
	emptySequence bool
}

// One selects a letter.
func One(letter uuid.UUID) Selection {
	return Selection{letter: letter, text: "letter " + letter.String()}
}

// Sequence selects the letter that a sequence of a consumer waits for. version 0 stands for the only version that has one;
// topic is empty but for relays. An empty sequence is invalid.
func Sequence(consumer string, version int, topic, sequence string) Selection {
	f := Filter{Consumer: consumer, Version: version, Topic: topic, Sequence: sequence}
	return Selection{filter: &f, text: f.String(), emptySequence: sequence == ""}
}

// OfGroup selects the letters of a group that wait for people; see [Letters.Groups].
func OfGroup(fingerprint string) Selection {
	return Matching(Filter{Fingerprint: fingerprint, State: Parked})
}

// Matching selects the open letters that a filter does, those that wait for people when it names no state. All must be of
// one consumer and version. After and Limit are not read.
func Matching(f Filter) Selection {
	if f.State == "" {
		f.State = Parked
	}
	f.After, f.Limit = "", 0
	return Selection{filter: &f, text: f.String()}
}

// String is the selection as people read it.
func (s Selection) String() string { return s.text }

func (s Selection) validate() error {
	switch {
	case s.filter == nil && s.letter == uuid.Nil:
		return check.Invalid("Selection", "", "selects nothing", "use One, Sequence, OfGroup or Matching")
	case s.filter == nil:
		return nil
	case s.emptySequence:
		return check.Invalid("Selection", s.text, "has an empty sequence", "name the partition key, or use One or Matching")
	case *s.filter == (Filter{State: Parked}):
		return check.Invalid("Selection", s.text, "selects every letter", "name the consumer at least")
	case !s.filter.open():
		return check.Invalid("Selection", s.text, "is of closed letters", "those have ended; Undo puts a discarded one back")
	}
	return s.filter.validate()
}

// Preview is what a selection stands for now.
type Preview struct {
	Consumer string `json:"consumer"`
	Version  int    `json:"version"`
	// Letters is how many are selected, those included that cannot be acted on:
	Letters int `json:"letters"`
	// NotFirst are not the first open letter of their sequence, Planned are in a plan that is running.
	NotFirst int `json:"not_first"`
	Planned  int `json:"planned"`
	// Queued is how many messages are known behind the selected letters.
	Queued int64 `json:"queued"`
	// Examples are the first of them, by position, at most ten.
	Examples []Letter `json:"examples"`
}

// Preview says what a selection stands for now, and changes nothing. The error is [ErrNotFound] when no open letter is
// selected, and a [*RefusedError] when they belong to several consumers.
func (l *Letters) Preview(ctx context.Context, s Selection) (Preview, error) {
	if err := s.validate(); err != nil {
		return Preview{}, err
	}
	return read(ctx, l, "preview", func(tx pgx.Tx) (Preview, error) {
		o, err := l.resolve(ctx, tx, "preview", s)
		if err != nil {
			return Preview{}, err
		}
		m, err := l.match(ctx, tx, "preview", s, o, "nth <= 10", 0)
		if err != nil {
			return Preview{}, err
		}
		rows, _ := tx.Query(ctx, l.sql(examplesSQL), m.ids)
		m.Examples, err = bulk.Collect(rows, (*Letter).targets)
		return m.Preview, err
	})
}

const examplesSQL = `SELECT ` + columns + ` FROM {schema}.letters l WHERE l.letter = ANY($1) ORDER BY l.position, l.topic`

type matches struct {
	Preview
	ids []pgtype.UUID
}

// match counts the selected dead letters and returns, by position, the IDs of those that meet keep. It fails if there
// are none, or more than expected.
func (l *Letters) match(ctx context.Context, tx pgx.Tx, operation string, s Selection, o parking.Owner, keep string, expect int) (m matches, err error) {
	m.Consumer, m.Version = o.Consumer, o.Version
	sql, args := s.matchSQL(o, keep)
	err = tx.QueryRow(ctx, l.sql(sql), args...).Scan(&m.Letters, &m.NotFirst, &m.Planned, &m.Queued, &m.ids)
	return m, cmp.Or(err, s.checkCount(operation, m.Letters, expect))
}

func (s Selection) checkCount(operation string, selected, expect int) error {
	switch err := bulk.Confirmed(selected, expect, "letters"); {
	case err != nil:
		return refuse(operation, uuid.Nil, "%v", err)
	case selected == 0 && s.filter == nil:
		return refuse(operation, s.letter, "it is no longer open")
	case selected == 0:
		return fmt.Errorf("%w: no open letter of %s", ErrNotFound, s)
	}
	return nil
}

// matchSQL offers keep three columns: nth, first (the key is blocked at this dead letter) and planned (a running plan has the key).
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
WITH planned AS MATERIALIZED (
  SELECT i.topic, i.sequence FROM {schema}.redrives r JOIN {schema}.redrive_items i ON i.redrive = r.redrive AND i.state IN ('waiting', 'running')
   WHERE %s AND r.state = 'running'),
m AS MATERIALIZED (
  SELECT l.letter, row_number() OVER (ORDER BY l.position, l.topic) AS nth, (l.topic, l.sequence) IN (SELECT topic, sequence FROM planned) AS planned,
         coalesce(p.first_position = l.position, true) AS first, p.queued
    FROM {schema}.letters l
    LEFT JOIN {schema}.parked p ON p.consumer = l.consumer AND p.version = l.version AND p.topic = l.topic AND p.sequence = l.sequence
   WHERE %s AND %s)
SELECT count(*) AS total, count(*) FILTER (WHERE NOT first) AS not_first, count(*) FILTER (WHERE first AND planned) AS planned,
       coalesce(sum(queued), 0)::bigint, array_agg(letter ORDER BY nth) FILTER (WHERE %s) AS letters FROM m`, owner, q.Indexed, q.Residual, keep), q.Args
}

// resolve finds the one consumer and version that a selection is of.
func (l *Letters) resolve(ctx context.Context, tx pgx.Tx, what string, s Selection) (o parking.Owner, err error) {
	if s.filter == nil {
		d, err := l.loadOpen(ctx, tx, what, s.letter)
		return l.owner(d.Consumer, d.Version), err
	}
	if s.filter.Version != 0 {
		return l.owner(s.filter.Consumer, s.filter.Version), nil
	}
	owners, err := l.owners(ctx, tx, *s.filter)
	switch {
	case err != nil:
		return o, err
	case len(owners) == 0:
		return o, fmt.Errorf("%w: no open letter of %s", ErrNotFound, s)
	case len(owners) > 1:
		var names []string
		for _, o := range owners {
			names = append(names, fmt.Sprintf("%s v%d", o.Consumer, o.Version))
		}
		return o, refuse(what, uuid.Nil, "%s is of several consumers: name one of %s, and its version", s, strings.Join(names, ", "))
	}
	return l.owner(owners[0].Consumer, owners[0].Version), nil
}

// loadOpen refuses the operation if the dead letter is closed.
func (l *Letters) loadOpen(ctx context.Context, tx pgx.Tx, operation string, id uuid.UUID) (Letter, error) {
	d, err := l.load(ctx, tx, id)
	if err == nil && !d.State.Open() {
		err = refuse(operation, id, "it is %s, no longer open", d.State)
	}
	return d, err
}

func (l *Letters) owner(consumer string, version int) parking.Owner {
	return parking.Owner{Schema: l.cfg.Schema, Consumer: consumer, Version: version}
}

// owners are consumers that have open letters of the group or the sequence of f, or any.
func (l *Letters) owners(ctx context.Context, tx pgx.Tx, f Filter) ([]parking.Owner, error) {
	rows, _ := tx.Query(ctx, l.sql(ownersSQL), f.Consumer, f.Fingerprint, f.Topic, f.Sequence)
	return pgx.CollectRows(rows, pgx.RowToStructByNameLax[parking.Owner])
}

// ownersSQL steps from one consumer and version with open letters to the next, and keeps those that have some of a group
// or a sequence.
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
 LIMIT 10`
