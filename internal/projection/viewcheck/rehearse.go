package viewcheck

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// Rehearsal compares the folds of this process with a stored build, which other code may have written. It writes
// nothing, and needs no worker.
type Rehearsal struct {
	Pool    *pgxpool.Pool
	Subject Subject
	// Stored is the build to compare with, of any version. If it is nil, the events are only folded.
	Stored *versions.Build
	// HasTenants is set if the store has tenants. Tenant, unless empty, selects the rows of one.
	HasTenants bool
	Tenant     string
	// Progress receives the fraction of the work that is done.
	Progress func(done float64)
}

// Outcome is the result of a [Rehearsal].
type Outcome struct {
	// Report has the rows that differ. Unless Compared is set, it only counts the folded rows.
	Report
	Compared bool
	// Columns lists the columns in which some row differs. Omitted lists those that only one side has, or that have
	// changed their type.
	Columns, Omitted []string
	// Missing and Extra count the differences that are rows only of the replay, and only of the table.
	Missing, Extra int64
	// Unordered counts the differences in rows with events of several partition keys, if the view never follows the
	// log's order between keys. Late counts further such rows that differ, where a dead letter has changed that order.
	Unordered, Late int64
	// Personal is set if the events have personal fields, which keys and the text of Failure may then contain.
	Personal bool
	// Failure is the error of the first event or row that the code cannot process. It ends the replay.
	Failure error

	anyOrder bool // the view may have applied the events of any key late
}

// The reasons why a [Rehearsal] has no outcome.
var (
	ErrInconclusive = errors.New("it is being built, rebuilt or erased, or has queued events")
	ErrGlobal       = errors.New("all tenants share its rows")
)

// Run folds the events that the stored build has applied, and compares the rows. It holds one snapshot meanwhile.
func (r Rehearsal) Run(ctx context.Context) (Outcome, error) {
	o := Outcome{Personal: r.Subject.Personal}
	var before viewStamp
	err := pgx.BeginTxFunc(ctx, r.Pool, r.snapshot(), func(tx pgx.Tx) error {
		b, stamp, err := r.readStamp(ctx, tx)
		if err != nil {
			return err
		}
		if !stamp.ready {
			return ErrInconclusive
		}
		before = stamp
		return r.compare(ctx, tx, b, &o)
	})
	if failed, ok := errors.AsType[foldError](err); ok && !IsMissingKey(failed.error) {
		o.Failure = failed.error
	} else if ok {
		return o, failed.error
	} else if r.Stored != nil && pgsql.IsMissing(err) { // the table was dropped after a switch
		return o, ErrInconclusive
	} else if err != nil {
		return o, err
	}
	// Keys are read outside the snapshot, so an erasure that began meanwhile has changed the replay.
	_, after, err := r.readStamp(ctx, pgsql.Maintenance(r.Pool))
	if err == nil && (!after.sameRows(before) || after.erasures != before.erasures) {
		err = ErrInconclusive
	}
	slices.Sort(o.Columns)
	o.sort()
	return o, err
}

// IsMissingKey reports whether err means that a personal value could not be decrypted for a reason outside the code.
func IsMissingKey(err error) bool {
	return errors.Is(err, personal.ErrUnavailable) || errors.Is(err, personal.ErrNoKeys)
}

func (r Rehearsal) snapshot() pgx.TxOptions {
	if r.Stored == nil {
		return pgsql.SnapshotTxOf(pgsql.Tables(r.Subject.Ref.Store, "events", "streams")...)
	}
	return snapshotOf(*r.Stored)
}

func tableOf(b versions.Build) string { return pgsql.Quote(b.Home, b.Storage()) }

// readStamp returns the current state of the stored build. Without one, it returns a build that has no table.
func (r Rehearsal) readStamp(ctx context.Context, db pgsql.DB) (versions.Build, viewStamp, error) {
	if r.Stored == nil {
		b := versions.Build{Ref: r.Subject.Ref}
		if r.HasTenants {
			b.Fingerprint = control.PerTenantView
		}
		return b, viewStamp{ready: true}, nil
	}
	s := r.Subject
	s.Types = r.Stored.Types // a missing fold is a change like any other
	s.Ref = r.Stored.Ref
	s.Table = tableOf(*r.Stored)
	return readStampAs(ctx, db, s, r.Stored.Role)
}

func (r Rehearsal) compare(ctx context.Context, tx pgx.Tx, b versions.Build, o *Outcome) (err error) {
	c := comparison{Worker: r.Subject.NewWorker(b), found: o.note}
	c.seen = func(events []eventstore.RecordedEvent) {
		o.Personal = o.Personal || slices.ContainsFunc(events, func(e eventstore.RecordedEvent) bool { return personal.IsEnvelope(e.Data) })
	}
	c.progress = r.Progress
	if r.Tenant != "" && !c.Table.PerTenant() {
		return ErrGlobal
	} else if r.Tenant != "" {
		c.Table.tenant = r.Tenant
		c.streams = new(eventlog.OfTenants([]string{r.Tenant}))
	}
	if _, err := tx.Exec(ctx, settingsSQL+", "+pgsql.CustomPlansSQL); err != nil {
		return err
	}
	if r.Stored == nil {
		c.applied.everything = true
		c.applied.end, err = eventlog.Reader{DB: tx, Schema: b.Store}.End(ctx)
	} else {
		err = r.useStored(ctx, tx, &c, o)
	}
	if err != nil {
		return err
	}
	c.foldsOnly = !o.Compared
	o.Position = c.applied.end
	defer func() {
		if recover() != nil { // the value may be part of a row
			err = foldError{errors.New("encoding or decoding a row panicked")}
		}
	}()
	o.Rows, err = c.run(ctx, tx)
	return err
}

// useStored prepares c for a comparison with the table of its build.
func (r Rehearsal) useStored(ctx context.Context, tx pgx.Tx, c *comparison, o *Outcome) (err error) {
	c.Table.Stored = tableOf(c.Build)
	c.Build.Types = nil
	if err := tenantsql.RequireAllRows(ctx, tx, c.Build.Store, c.Table.Stored); err != nil {
		return err
	}
	c.applied, err = c.readApplied(ctx, tx)
	if err != nil {
		return err
	}
	if c.Build.Fingerprint == c.Table.Fingerprint {
		o.Compared = true
		c.decodesDocuments = true
	} else {
		o.Omitted, o.Compared, err = c.Table.restrictToStored(ctx, tx)
	}
	if err == nil && o.Compared {
		c.mayBeLate, err = r.readLateKeys(ctx, tx, c.Worker, o)
	}
	return err
}

// maxLateKeys limits the keys of dead letters that are held in memory. With more, all keys count as late.
const maxLateKeys = 10_000

// readLateKeys returns a test for the partition keys whose events the view may have applied after later events of other
// keys. It returns nil if there are none.
func (r Rehearsal) readLateKeys(ctx context.Context, tx pgx.Tx, w Worker, o *Outcome) (func(partitionKey string) bool, error) {
	var unordered bool
	var failed []string
	sql := `SELECT ` + unorderedSQL + `, ARRAY(` + parking.FailedKeysSQL("$1", "$2") + ` LIMIT $3)`
	err := tx.QueryRow(ctx, w.sql(sql), w.Build.Name, w.Build.Version, maxLateKeys).Scan(&unordered, &failed)
	if err != nil || !unordered && len(failed) == 0 {
		return nil, err
	}
	// A dead letter can block its whole tenant, whose events a global view then applies late.
	o.anyOrder = unordered || len(failed) == maxLateKeys || r.HasTenants && !w.Table.PerTenant()
	slices.Sort(failed)
	return func(key string) bool {
		_, found := slices.BinarySearch(failed, key)
		return o.anyOrder || found
	}, nil
}

func (o *Outcome) note(d Difference, unordered bool) {
	if unordered && !o.anyOrder {
		o.Late++
		return
	}
	if unordered { // leaving these out would hide a changed fold in the whole view
		o.Unordered++
	}
	o.add(d)
	switch d.Kind {
	case missingRow:
		o.Missing++
	case extraRow:
		o.Extra++
	}
	for _, column := range d.Columns {
		if !slices.Contains(o.Columns, column) {
			o.Columns = append(o.Columns, column)
		}
	}
}

// storedColumnsSQL lists the columns of the table $1: their name, whether they are part of the key, and whether they
// are among the names $2 with the types $3.
const storedColumnsSQL = `
SELECT a.attname::text, EXISTS (SELECT FROM pg_index i WHERE i.indrelid = a.attrelid AND i.indisprimary AND a.attnum = ANY (i.indkey)),
       EXISTS (SELECT FROM unnest($2::text[], $3::text[]) c(name, type) WHERE c.name = a.attname AND to_regtype(c.type) = a.atttypid)
  FROM pg_attribute a WHERE a.attrelid = $1::text::regclass AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''`

// restrictToStored excludes the columns from the comparison that the stored table lacks, or has with another type. It
// returns them together with the columns that only the stored table has.
func (t *Table) restrictToStored(ctx context.Context, db pgsql.DB) (omitted []string, sameKey bool, _ error) {
	var names, types []string
	for _, c := range t.Columns() {
		names = append(names, c.Name)
		types = append(types, c.SQL)
	}
	var name string
	var isKey, matches bool
	var keys, values []string
	sameKey = true
	rows, _ := db.Query(ctx, storedColumnsSQL, t.Stored, names, types)
	_, err := pgx.ForEachRow(rows, []any{&name, &isKey, &matches}, func() error {
		switch {
		case isKey:
			keys = append(keys, name)
			sameKey = sameKey && matches && slices.Contains(names[:len(t.Keys)], name)
		case matches:
			values = append(values, name)
		default:
			omitted = append(omitted, name)
		}
		return nil
	})
	if err != nil || !sameKey || len(keys) != len(t.Keys) {
		return nil, false, err
	}
	for _, c := range t.Values {
		if !slices.Contains(values, c.Name) {
			omitted = append(omitted, c.Name)
		}
	}
	t.omitted = omitted
	return slices.Compact(slices.Sorted(slices.Values(omitted))), true, nil
}
