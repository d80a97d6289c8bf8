package transfer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

// ImportOptions configures [Database.Import].
type ImportOptions struct {
	Size     int64 // of the input in bytes, for progress; 0 if unknown
	DryRun   bool  // check the input, and store nothing
	RunSagas bool  // let the events have the effects of new ones, in sagas and all other consumers
	// SkipShapeCheck imports events that the application cannot read as they are, and lists their problems in the result.
	SkipShapeCheck bool
	// LeaveOutChanged leaves out the rest of each stream that has changed in the store. Otherwise such a stream is an error.
	LeaveOutChanged bool
	// Checked is called with the result so far, after the checks and before anything is stored.
	Checked func(ImportResult)
}

// ImportResult describes an import. After a dry run, Imported and Erasures are 0.
type ImportResult struct {
	Events   int64 `json:"events"`
	Imported int64 `json:"imported"`
	Skipped  int64 `json:"skipped"`  // already stored
	Erasures int64 `json:"erasures"` // new to the store
	// Unencrypted counts the new events of an export that have values in clear text in fields that the store knows as personal.
	Unencrypted int64 `json:"unencrypted"`
	// LacksLifecycle means that an earlier release wrote the file, so its streams are open and have no periods.
	LacksLifecycle bool `json:"lacks_lifecycle,omitempty"`
	// RepeatsEffects means that exported events, which have had their effects, have them again.
	RepeatsEffects bool `json:"repeats_effects,omitempty"`
	// KeyringReplaced means that the file's keyring replaces an unused one. Running applications must restart.
	KeyringReplaced bool     `json:"keyring_replaced"`
	Effects         bool     `json:"effects"`           // consumers treat the events as new ones
	Sagas           []string `json:"sagas,omitempty"`   // will react to the events
	Rebuild         []string `json:"rebuild,omitempty"` // projections that read only a topic, and miss the events

	shapecheck.ImportReport
	TagsNotReady  []string        `json:"tags_not_ready,omitempty"` // until the workers have tagged the events
	Misfits       []string        `json:"misfits,omitempty"`        // problems of payloads that were not refused
	LeftOut       []LeftOutStream `json:"left_out,omitempty"`
	LeftOutEvents int64           `json:"left_out_events,omitempty"`
}

// importer is the state of one import. Its connection holds the temporary tables.
type importer struct {
	Database
	ImportOptions
	input
	conn   *pgx.Conn
	result ImportResult

	// Set by check.
	pending, resent int64 // the number of new events, and of stored ones that are imported again
	first           int64 // the first line of either kind, or 0
	storeKeyring    wrappedRoot
	adopt           bool // the store must take over the file's keyring
	inlineViews     []string
}

// Import checks all of r, and then stores the events that the store lacks. It publishes nothing. After an interruption,
// call it again with the same input. d.Pool must not lead through a pooler in transaction mode.
func (d Database) Import(ctx context.Context, r io.Reader, opts ImportOptions) (ImportResult, error) {
	conn, disconnect, err := pgsql.Detach(ctx, d.Pool)
	if err != nil {
		return ImportResult{}, err
	}
	im := &importer{Database: d, ImportOptions: opts, conn: conn}
	defer disconnect() // drops the temporary tables
	im.result.Effects = opts.RunSagas

	// The pipe lets a cancellation interrupt a read from standard input.
	pr, pw := io.Pipe()
	defer pr.Close()
	defer context.AfterFunc(ctx, func() { pw.CloseWithError(ctx.Err()) })()
	go func() {
		_, err := io.Copy(pw, r)
		pw.CloseWithError(err)
	}()
	if err = im.stage(ctx, &progressReader{Reader: pr, im: im}); err == nil {
		err = cmp.Or(im.checkEnable(ctx), im.check(ctx))
	}
	if err != nil {
		return im.result, fmt.Errorf("%w\nnothing was stored", err)
	}
	d.Progress("checking", 1, 1)
	if opts.Checked != nil {
		opts.Checked(im.result)
	}
	if opts.DryRun {
		return im.result, nil
	}
	// Erasures precede the keys, so that no key of a forgotten subject is ever stored.
	for _, step := range []func(context.Context) error{im.storeTenants, im.storeErasures, im.storeKeys, im.storeEvents, im.suspendTenants} {
		if err := step(ctx); err != nil {
			return im.result, fmt.Errorf("%w\n%d of %d events are stored: the same command resumes", err, im.result.Imported+im.result.Skipped, im.Events)
		}
	}
	return im.result, nil
}

// progressReader reports the progress of reading the input, once for each MiB.
type progressReader struct {
	io.Reader
	im         *importer
	read, next int64
}

func (p *progressReader) Read(b []byte) (int, error) {
	if p.read >= p.next {
		p.im.Progress("checking", p.read*9/10, p.im.Size) // the last tenth is for the checks in the database
		p.next = p.read + 1<<20
	}
	n, err := p.Reader.Read(b)
	p.read += int64(n)
	return n, err
}

// isNewErasureSQL is true if the line l is an erasure or a deletion that the store lacks.
const isNewErasureSQL = `kind = 'erasure' AND NOT EXISTS (SELECT FROM {schema}.erasures WHERE subject = l.subject)
    OR CASE kind WHEN 'deletion' THEN NOT {schema}.is_deleted(stream_id) END`

func (im *importer) storeErasures(ctx context.Context) error {
	erasures := erasing.New(im.Pool, im.Schema)
	var line int64
	var data []byte
	rows, _ := im.conn.Query(ctx, im.sql(`SELECT position, data FROM lines l WHERE `+isNewErasureSQL+` ORDER BY 1`))
	added, err := pgx.ForEachRow(rows, []any{&line, &data}, func() error {
		if _, err := erasures.Import(ctx, bytes.NewReader(data)); err != nil {
			return fmt.Errorf("line %d: %w", line, err)
		}
		return nil
	})
	im.result.Erasures = added.RowsAffected()
	return err
}

// storeKeys stores the keys that the new events need. A subject that is forgotten meanwhile gets none.
func (im *importer) storeKeys(ctx context.Context) error {
	table := keyring.Table{DB: im.Pool, Schema: im.Schema}
	if im.adopt {
		if adopted, err := table.Adopt(ctx, im.keyring.ID, im.keyring.Wrapped); !adopted {
			return cmp.Or(err, errOtherKeyring)
		}
	}
	for after := ""; ; {
		page := keyring.Keys{Root: im.keyring.Wrapped}
		err := im.conn.QueryRow(ctx, `
SELECT array_agg(subject ORDER BY subject), array_agg(data ORDER BY subject)
  FROM (SELECT subject, data FROM needed JOIN lines USING (subject) WHERE kind = 'key' AND subject > $1 ORDER BY subject LIMIT $2) k`,
			after, pageSize).Scan(&page.Subjects, &page.Wrapped)
		if err != nil || len(page.Subjects) == 0 {
			return err
		}
		if current, err := table.Create(ctx, page); !current {
			return cmp.Or(err, errOtherKeyring)
		}
		after = page.Subjects[len(page.Subjects)-1]
	}
}

// pageSQL selects the new and resent events of the lines ($1, $2] in the form of the events table.
const pageSQL = `
SELECT position, number AS version, coalesce(recorded_at, '0001-01-01Z') AS recorded_at,
       coalesce(id, '00000000-0000-0000-0000-000000000000') AS id,
       0 AS partition, schema_version, flags, stream_id, key AS partition_key, type, content_type, tenant, correlation_id, causation_id, actor, headers, data
  FROM planned WHERE position > $1 AND position <= $2 AND line > $1 AND line <= $2 AND (number > stored OR resent) ORDER BY position`

func (im *importer) storeEvents(ctx context.Context) error {
	for _, name := range im.inlineViews {
		if err := versions.QueueActive(ctx, im.Pool, im.Schema, name); err != nil {
			return fmt.Errorf("queue events for inline view %q: %w", name, err)
		}
	}
	im.result.Skipped -= im.resent // the store counts them again
	var left *postgres.ImportLeftOut
	if im.LeaveOutChanged {
		left = new(postgres.ImportLeftOut)
		defer im.addLeftOut(left)
	}
	staged := eventlog.Reader{DB: im.conn, Schema: im.Schema, Mode: pgx.QueryExecModeDescribeExec}
	for after := im.first - 1; im.first > 0 && after < im.line; {
		page, err := staged.Page(ctx, "position", pageSQL, after, after+pageSize)
		if err != nil {
			return err
		}
		marks, err := im.marks(ctx, after, after+pageSize)
		if err != nil {
			return err
		}
		after += pageSize
		seen := make(map[uuid.UUID]bool, len(page))
		stored, err := im.Store.Import(ctx, func(yield func(eventstore.RecordedEvent, error) bool) {
			for _, e := range page {
				if e.ID == uuid.Nil {
					e.ID = eventlog.DerivedID(e.Stream, e.Version)
				}
				if seen[e.ID] || !yield(e, nil) { // one transaction takes each ID once, so a repeated ID starts the next page
					return
				}
				seen[e.ID], after = true, e.Position.Ordinal()
			}
		}, pgstore.ImportConfig{
			KeepEncrypted: true, RunEffects: im.RunSagas, Lifecycle: marks.lifecycle(), Origin: eventlog.Origin{Imports: &marks.imports, Input: new(eventlog.Input)},
			LeaveOutChanged: left,
		})
		im.result.Imported += stored.Imported
		im.result.Skipped += stored.Skipped
		if left == nil && (errors.Is(err, eventstore.ErrConflict) || errors.Is(err, eventstore.ErrStreamClosed)) {
			return fmt.Errorf("%w\nthe stream has changed since the check: %s", err, leaveOutRemedy)
		} else if err != nil {
			return err
		}
		im.Progress("importing", im.result.Imported+im.result.Skipped, im.Events-im.result.LeftOutEvents)
	}
	return nil
}
