// Package eventtable implements App.EventTable, the projection that stores every event as jsonb. It also renders the
// same rows for App.ExportHistory.
//
// It never decrypts, and erases personal values before it calls an upcaster. Every event gets a row, with the reason if
// it has no payload. One version of a table writes each event type in one form, whose digest is in the table _forms.
package eventtable

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// Table is one version of an event table. It is safe for concurrent use.
type Table struct {
	consumer.Ref
	logger *slog.Logger
	warned sync.Map // the pairs of event type and reason that were logged
	// catalog is built on first use.
	catalog func() (*catalog, error)
}

// New returns a table of the events that sources returns. It does not call sources yet.
func New(ref consumer.Ref, logger *slog.Logger, sources func() []Source) *Table {
	return &Table{Ref: ref, logger: logger, catalog: sync.OnceValues(func() (*catalog, error) { return newCatalog(sources()) })}
}

// ConsumerRef implements projection.Named.
func (t *Table) ConsumerRef() consumer.Ref { return t.Ref }

// IsInline implements projection.Definition.
func (t *Table) IsInline() bool { return false }

// Catalog returns nil, because a table reads several catalogs.
func (t *Table) Catalog() *eventstore.Catalog { return nil }

// Types returns the sorted names of the stored event types that t knows. The other methods need it to have succeeded.
func (t *Table) Types() ([]string, error) {
	c, err := t.catalog()
	if err != nil {
		return nil, fmt.Errorf("App.EventTable: %w", err)
	}
	return c.names, nil
}

// In these statements, {schema} is the schema of one build. Setup finds it through the search path.
const (
	setupSQL = `
CREATE TABLE {table} (
  position       bigint NOT NULL,
  part           int    NOT NULL,
  id             uuid   NOT NULL,
  stream_id      text   NOT NULL,
  category       text   NOT NULL,
  aggregate_id   text   NOT NULL,
  version        bigint NOT NULL,
  type           text   NOT NULL,
  recorded_at    timestamptz NOT NULL,
  tenant         text,
  correlation_id text,
  causation_id   text,
  payload        jsonb,
  omitted        text,
  PRIMARY KEY (position, part));
CREATE INDEX ON {table} (stream_id, version);
CREATE INDEX ON {table} (type, recorded_at);
CREATE INDEX ON {table} (recorded_at);
CREATE INDEX ON {table} (correlation_id) WHERE correlation_id IS NOT NULL;
CREATE TABLE _forms (type text PRIMARY KEY, digest text NOT NULL)`

	insertSQL = `
INSERT INTO {schema}.{table} (position, part, id, stream_id, category, aggregate_id, version, type, recorded_at, tenant, correlation_id, causation_id, payload, omitted)
SELECT pos, part, id::uuid, category || '-' || stored_id, category, aggregate, version, type, at,
       nullif(tenant, ''), nullif(correlation, ''), nullif(causation, ''), nullif(payload, '')::jsonb, nullif(omitted, '')
  FROM unnest($1::bigint[], $2::bigint[], $3::text[], $4::text[], $5::text[], $6::bigint[], $7::text[], $8::timestamptz[],
              $9::text[], $10::text[], $11::text[], $12::text[], $13::text[], $14::text[])
    AS r(pos, part, id, category, aggregate, version, type, at, tenant, correlation, causation, payload, omitted, stored_id)`

	recordSQL = `INSERT INTO {schema}._forms SELECT * FROM unnest($1::text[], $2::text[]) ON CONFLICT DO NOTHING`

	// compareSQL returns the types whose stored digest differs, and whether all types have a stored digest.
	compareSQL = `
SELECT array_agg(type ORDER BY type) FILTER (WHERE stored.digest <> own.digest), bool_and(stored.digest IS NOT NULL)
  FROM unnest($1::text[], $2::text[]) own(type, digest) LEFT JOIN {schema}._forms stored USING (type)`
)

// TenantIndex lists the columns of the index that a table has in a store with tenants. It serves the readers of one
// tenant, and the deletion of a tenant.
const TenantIndex = "(tenant, position)"

func (t *Table) expand(sql, schema string) string {
	return pgsql.Expand(strings.ReplaceAll(sql, "{table}", pgsql.Quote(t.Name)), schema)
}

// Setup creates the tables of a build.
func (t *Table) Setup(ctx context.Context, tx pgx.Tx) error {
	c, _ := t.catalog()
	_, err := tx.Exec(ctx, t.expand(setupSQL, ""))
	if err == nil {
		_, err = tx.Exec(ctx, strings.Replace(recordSQL, "{schema}.", "", 1), c.names, c.digests)
	}
	if err != nil {
		return err
	}
	tenants, err := tenantsql.HasTenants(ctx, tx, t.Store)
	if tenants {
		_, err = tx.Exec(ctx, t.expand("CREATE INDEX ON {table} "+TenantIndex, ""))
	}
	return err
}

// Changed returns the event types that the build in schema holds in another form than t would write. It returns none
// if the build is not installed, or if the role may not read it. A [Writer] repeats the check for every batch.
func (t *Table) Changed(ctx context.Context, db pgsql.DB, schema string) (changed []string, _ error) {
	c, _ := t.catalog()
	err := db.QueryRow(ctx, t.expand(compareSQL, schema), c.names, c.digests).Scan(&changed, nil)
	if err != nil && !pgsql.IsMissing(err) && !pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return nil, fmt.Errorf("check event table %s: %w", t.Ref, err)
	}
	return changed, nil
}

// Writer is the [consumer.Applier] of one build.
type Writer struct {
	*Table
	schema string
}

// Writer returns the applier that writes to the tables in schema.
func (t *Table) Writer(schema string) Writer { return Writer{t, schema} }

// Relaxed returns true, because the log delivers the events again after a crash.
func (Writer) Relaxed() bool { return true }

// Plan converts events to rows. It fails only at an event that needs newer code.
func (w Writer) Plan(_ context.Context, events []eventstore.RecordedEvent) (consumer.Plan, error) {
	c, _ := w.catalog()
	p, r := &plan{Writer: w, known: c}, newRenderer()
	for i := range events {
		e := &events[i]
		if e.Stream.IsZero() { // a topic also carries messages that are not events
			continue
		}
		rows, err := c.rows(e, r)
		if errors.Is(err, eventstore.ErrNewerVersion) {
			return nil, &consumer.EventError{Index: i, Err: err}
		}
		if err != nil {
			p.omissions = append(p.omissions, omission{e.Type, rows[0].omitted, e.Position, err})
		}
		for part, row := range rows {
			p.add(e, part, row)
		}
	}
	return p, nil
}

// plan is the [consumer.Plan] of one batch. It holds the rows by column.
type plan struct {
	Writer
	known *catalog

	positions, parts, versions []int64
	times                      []time.Time
	texts                      [10][]string

	omissions []omission
	changed   []string
	recorded  bool
}

// omission is an event whose row unexpectedly has no payload.
type omission struct {
	typeName, reason string
	position         eventstore.Position
	err              error
}

func (p *plan) add(e *eventstore.RecordedEvent, part int, r row) {
	p.positions, p.parts = append(p.positions, e.Position.Ordinal()), append(p.parts, int64(part))
	p.versions, p.times = append(p.versions, int64(e.Version)), append(p.times, e.RecordedAt)
	m := e.Metadata
	for i, text := range [...]string{e.ID.String(), e.Stream.Category, e.ShortStream().ID, r.typeName, m.Tenant, m.CorrelationID, m.CausationID, r.payload, r.omitted, e.Stream.ID} {
		p.texts[i] = append(p.texts[i], text)
	}
}

func (p *plan) Load(b *pgx.Batch) {
	b.Queue(p.expand(compareSQL, p.schema), p.known.names, p.known.digests).QueryRow(func(row pgx.Row) error { return row.Scan(&p.changed, &p.recorded) })
}

func (p *plan) Apply(_ context.Context, _ pgx.Tx, b *pgx.Batch) error {
	if len(p.changed) > 0 { // another release has added these types since this process started
		return &consumer.EventError{Err: fmt.Errorf("%w: event table %s holds the events %q in another form: deploy the code that wrote them, or raise its version",
			eventstore.ErrNewerVersion, p.Ref, p.changed)}
	}
	if !p.recorded {
		b.Queue(p.expand(recordSQL, p.schema), p.known.names, p.known.digests)
	}
	t := p.texts
	b.Queue(p.expand(insertSQL, p.schema), p.positions, p.parts, t[0], t[1], t[2], p.versions, t[3], p.times, t[4], t[5], t[6], t[7], t[8], t[9])
	return nil
}

// Committed logs the first omission of each event type and reason.
func (p *plan) Committed() {
	for _, o := range p.omissions {
		if _, logged := p.warned.LoadOrStore([2]string{o.typeName, o.reason}, true); !logged {
			p.logger.Warn("event table: a row has no payload; the column omitted marks all such rows",
				"consumer", p.Name, "version", p.Version, "type", o.typeName, "position", o.position.String(), "reason", o.reason, "error", o.err.Error())
		}
	}
}
