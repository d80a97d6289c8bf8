// Package watch reads the rows of a view for its watchers, who share those reads through package feed.
package watch

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/standby"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/wire"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/feed"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// maxKeyBytes limits a key, because every read sends it.
const maxKeyBytes = 4096

// Key is the key of a row in its stored form: the text of each key column, separated by zero bytes.
type Key string

// tenantMark starts a key that has a tenant. No valid text contains it.
const tenantMark = "\xff"

// In returns the key of a tenant's row.
func (k Key) In(tenant string) Key {
	if tenant == "" {
		return k
	}
	return Key(tenantMark+tenant+tenantMark) + k
}

// Split reverses [Key.In].
func (k Key) Split() (tenant string, own Key) {
	if rest, ok := strings.CutPrefix(string(k), tenantMark); ok {
		tenant, rest, _ = strings.Cut(rest, tenantMark)
		k = Key(rest)
	}
	return tenant, k
}

// NewKey encodes a key of t. It rejects a key that the table cannot hold, which would fail the reads of all watchers.
func NewKey(t *mapping.Table, key reflect.Value) (Key, error) {
	invalid := func(reason string) (Key, error) {
		return "", &eventstore.InvalidError{Field: "key", Value: fmt.Sprint(key), Reason: reason, Remedy: "watch a key that the view can store"}
	}
	if err := t.Keys.NormalizeInput(key); err != nil {
		return "", err
	}
	columns, _, err := t.Keys.Encode(1, func(int) reflect.Value { return key })
	if err != nil {
		return invalid("is not valid (" + wire.Problem(err).Error() + ")")
	}
	texts := make([]string, len(columns))
	for i, c := range columns {
		var ok bool
		if texts[i], ok = c.LiteralAt(0); !ok {
			return invalid("is null")
		}
	}
	text := strings.Join(texts, "\x00")
	if len(text) > maxKeyBytes {
		return invalid(fmt.Sprintf("has more than %d bytes", maxKeyBytes))
	}
	return Key(text), nil
}

// Columns returns the text of each key column.
func (k Key) Columns() []string {
	_, own := k.Split()
	return strings.Split(string(own), "\x00")
}

// Names returns the stored forms of the first key column, for [ParkedSQL].
func (k Key) Names(perTenant bool) []string {
	names := k.Columns()[:1]
	if tenant, _ := k.Split(); perTenant {
		return []string{tenancy.Prefix(tenant, names[0]), tenancy.Key(tenant, names[0])}
	}
	return names
}

// absent is the digest of a row that does not exist.
const absent = "-"

// refused starts the digest of a row whose tenant is not active. The tenant's state follows.
const refused = "!"

// Refusal returns an error if the store does not serve the row's tenant.
func (r Row) Refusal(tenant string) error {
	if state, ok := strings.CutPrefix(r.Digest, refused); ok {
		return tenancy.State(state).Refusal(tenant)
	}
	return nil
}

// Row is a stored row that has not been decoded. It is never modified, so watchers can share it.
type Row struct {
	// Digest identifies the row's content. It is empty if the row has not been read.
	Digest string
	// Fallback is the version that the row was read from, or 0 for the program's own version.
	Fallback int
	cells    []wire.Cell
}

// Content implements [feed.Row].
func (r Row) Content() string { return r.Digest }

// Exists reports whether the table has the row.
func (r Row) Exists() bool { return r.Digest != "" && r.Digest != absent }

// Decode stores the state of an existing row in v. The state shares no mutable memory with r.
func (r Row) Decode(t *mapping.Table, v reflect.Value) error {
	cells := slices.Clone(r.cells)
	for i, cell := range cells {
		if data, ok := cell.Target().(**[]byte); ok && !cell.IsNull() { // the only mutable type of a cell
			cells[i] = t.Values[i].NewCell()
			*cells[i].Target().(**[]byte) = new(bytes.Clone(**data))
		}
	}
	return t.Values.Restore(cells, v)
}

// ChangesQuery returns a query for its own [Snapshot], and for the rows of keys whose digests differ from known. It
// compares contents instead of xmin, because a failover reuses transaction IDs and a switch rewrites unchanged rows. The
// subqueries hide the lengths of the arrays, so that PostgreSQL plans the statement only once.
//
// If scope has a tenant, each key has its own. A tenant that is not active changes only the digests of its own keys.
func ChangesQuery(t *mapping.Table, scope mapping.Scope, keys []Key, known []string, condition string) (sql string, args []any) {
	columns := make([][]string, len(t.Keys))
	for _, key := range keys {
		for i, text := range key.Columns() {
			columns[i] = append(columns[i], text)
		}
	}
	args = []any{known}
	var arrays, aliases, sameKey string
	for i, c := range t.Keys {
		args = append(args, columns[i])
		arrays += fmt.Sprintf(", (SELECT $%d::text[])", len(args))
		aliases += fmt.Sprintf(", c%d", i)
		sameKey += " AND x." + pgsql.Quote(c.Name) + " = " + c.KeyCast(fmt.Sprintf("u.c%d::%s", i, c.Transport), t.Quoted)
	}
	rows, digest := t.Quoted, `x."row digest"`
	if scope.HasTenant() {
		tenants := make([]string, len(keys))
		for i, key := range keys {
			tenants[i], _ = key.Split()
		}
		args = append(args, tenants)
		arrays, aliases = arrays+fmt.Sprintf(", (SELECT $%d::text[])", len(args)), aliases+", owner"
		state := "coalesce((SELECT t.state FROM " + pgsql.Quote(scope.Store, "tenants") + " t WHERE t.name = u.owner), '')"
		digest = "coalesce(" + mapping.IfPerTenant(t.Quoted, "'"+refused+"' || nullif("+state+", 'active')", "NULL") + ", " + digest + ")"
		rows, scope = mapping.RowsOf(t.Quoted, "u.owner"), mapping.Scope{}
	}
	return scope.Restrict(t.Quoted, tenantsql.Own(`
SELECT * FROM (`+snapshotSQL+`) snapshot LEFT JOIN (
SELECT u.n, `+digest+`, x.* FROM unnest((SELECT $1::text[])`+arrays+`) WITH ORDINALITY AS u(known`+aliases+`, n)
  LEFT JOIN LATERAL (SELECT encode(sha256(record_send(ROW(`+t.SelectList+`))), 'base64') AS "row digest", `+t.SelectList+`
                       FROM `+rows+` x WHERE true`+sameKey+` LIMIT 1) x ON true
 WHERE coalesce(`+digest+`, '`+absent+`') <> u.known) changes ON true
 WHERE `+condition), args)
}

// ScanChanges reads the result of [ChangesQuery].
func ScanChanges(rows pgx.Rows, t *mapping.Table, keys []Key, fallback int) (_ map[Key]Row, s feed.Snapshot, _ error) {
	changed, columns := map[Key]Row{}, t.Columns()
	for rows.Next() {
		var n *int
		var digest *string
		cells, targets := columns.Cells()
		if err := rows.Scan(append([]any{&s.Server, &s.Standby, &s.Xmin, &s.Xmax, &n, &digest, nil}, targets...)...); err != nil {
			return nil, s, err
		}
		if n == nil { // nothing has changed
			continue
		}
		if digest == nil {
			digest = new(absent)
		}
		changed[keys[*n-1]] = Row{*digest, fallback, cells[len(t.Keys):]}
	}
	return changed, s, rows.Err()
}

// snapshotSQL selects the fields of the statement's own [feed.Snapshot].
const snapshotSQL = `
SELECT ` + standby.ServerSQL + `, pg_is_in_recovery(), pg_snapshot_xmin(s)::text::bigint, pg_snapshot_xmax(s)::text::bigint
  FROM pg_current_snapshot() s`

// ProgressSQL describes version $2 of view $1. The state is empty if the version is running, or is retired: its readers
// then move to the active version as soon as it falls behind. The fourth column is true if the segment that is farthest
// behind has not committed for $3 seconds. The last two are the positions before and at the end of an inline view's queue.
const ProgressSQL = `
SELECT CASE WHEN c.state = 'running' OR v.role = 'retired' THEN '' ELSE c.state END, c.reason, c.since,
       c.kind <> 'inline' AND (SELECT coalesce(g.committed_at, '-infinity') FROM {schema}.segments g WHERE g.consumer = $1 AND g.version = $2
                                ORDER BY g.floor, g.committed_at LIMIT 1) < now() - make_interval(secs => $3) IS TRUE,
       coalesce(p.first - 1, 0), coalesce(p.last, 0), starts_with(c.fingerprint, '` + control.PerTenantView + `')
  FROM {schema}.consumers c LEFT JOIN {schema}.projection_versions v USING (consumer, version),
       (SELECT min(position), max(position) FROM {schema}.projection_pending WHERE consumer = $1 AND version = $2) p(first, last)
 WHERE c.consumer = $1 AND c.version = $2`

// ParkedSQL selects the oldest parked key for each of the names $3. A name matches the partition key itself, and the
// name or ID of each of its streams.
var ParkedSQL = `
SELECT DISTINCT ON (k.name) k.name, p.sequence, p.partition, p.first_position, p.since, l.letter
  FROM {schema}.parked p
  JOIN LATERAL (` + parking.OpenOfKeySQL("p.consumer", "p.version", "p.topic", "p.sequence") + `) l ON l.state = 'parked',
       LATERAL (SELECT p.sequence UNION SELECT s.stream_id FROM {schema}.streams s WHERE s.partition_key = p.sequence AND s.partition_key <> '') s(name),
       LATERAL (VALUES (s.name), (substr(s.name, strpos(s.name, '-') + 1))) k(name)
 WHERE p.consumer = $1 AND p.version = $2 AND p.state = 'parked' AND k.name = ANY ($3::text[]) AND NOT ` + versions.ResumesSQL + `
 ORDER BY k.name, p.first_position, l.position`
